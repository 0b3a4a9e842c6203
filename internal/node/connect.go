package node

import (
	"context"
	"sync/atomic"

	"unkai/internal/cluster/controller"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/cluster/watch"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/listen"
	"unkai/internal/node/status"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/query/indexes"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/repair"
)

// connect makes what is there before the store is: the way to the other nodes, who they are,
// what operators may ask for, and how all that is. Questions that need more are refused until
// it is open.
func (n *Node) connect() error {
	var opened atomic.Pointer[membership.Membership]
	var network peer.Network
	if n.cfg.Network != nil {
		network = n.cfg.Network(n.id)
	} else {
		if err := n.openPort(&opened); err != nil {
			return err
		}
		network = n.port
	}
	var lookup func(context.Context, string) []string // a Network of its own has no names
	if n.port != nil {
		lookup = listen.Lookup
	}
	n.inbound.rpc = rpc.NewEndpoint(n.id, network)
	m, err := membership.New(membership.Config{
		Resolve: lookup, Self: n.self(), Version: n.cfg.Version, Address: n.peerAddress, Hostname: n.peerName(), Join: n.cfg.Join, Expect: n.cfg.Expect, Restored: n.cfg.Restored, InitialTopology: n.firstTopology,
		DataDir: n.cfg.DataDir, Dir: n.dir, Network: network, RPC: n.inbound.rpc, IsReady: n.ready, IsServing: n.inbound.open.Load, Report: n.report, RecordAlive: n.touch, OnTopologyChange: n.topologyChanged,
		OnPhase: n.life.setPhase, OnFailure: n.life.Fail, Clock: n.life.clock, Rand: n.cfg.Rand, Log: n.cfg.Log,
	})
	if err != nil {
		return err
	}
	opened.Store(m)
	n.members = m
	n.remotes = &replica.Remotes{Network: m.Network(), Timeout: n.cfg.RequestTimeout / 2}
	n.jobs = jobs.New(jobs.Config{
		Self: n.id, Managers: m, Nodes: m, Upgrades: m, RPC: n.inbound.rpc, FetchLoads: controller.Client{Members: m, RPC: n.inbound.rpc}.FetchLoads,
		Repairer: n.repairer, KeyCounter: n.counter, Indexes: n.indexes, NewRepairID: n.random,
		DrainTimeout: n.cfg.DrainTimeout, MinAutoReplace: n.cfg.MinAutoReplace, Now: n.cfg.Now, Log: n.cfg.Log,
	})
	n.jobs.RegisterHandlers()
	n.registerHandlers()
	n.status = &status.Reporter{
		Self: n.id, Version: n.cfg.Version, Listen: addrOf(n.servers.listen), HTTP: addrOf(n.servers.http), Store: n.cfg.Store, Sync: n.cfg.syncPolicy(), Settings: n.cfg.settings(),
		Members: m, RPC: n.inbound.rpc, Jobs: n.jobs, Port: n.port, Remotes: n.remotes, Clock: n.life.clock, Certs: n.servers.certs,
		Address: n.peerAddress, Phase: n.life.Phase, RejectReason: n.refuses, Sources: n.statusSources,
	}
	n.status.RegisterHandlers()
	in := &n.inbound
	in.followers = watch.NewServer(watch.ServerConfig{
		UpdateSince: m.UpdateSince, MemberAddrs: m.MemberAddrs, Flush: m.Flush, Clock: n.life.clock, Stats: n.status.ClusterStats, BootID: func() uint64 { return network.BootID(n.id) },
		Lister: func() watch.Lister {
			if !in.open.Load() {
				return nil
			}
			return n
		},
	})
	m.Network().Handle(peer.MsgReplica, &in.replicas)
	m.Network().Handle(peer.MsgReads, &in.reads)
	m.Network().Handle(peer.MsgOperations, &in.operations)
	m.Network().Handle(peer.MsgRepair, &in.repairs)
	m.Network().Handle(peer.MsgWatch, in.followers)
	return nil
}

// self is this node as it wants to be in the topology.
func (n *Node) self() topology.Node {
	return topology.Node{ID: n.id, Weight: n.cfg.Weight, Zone: n.cfg.Zone, ManualAttach: n.cfg.Attach == AttachManual}
}

// report is what this node says of itself to the others.
func (n *Node) report() membership.Report {
	r := membership.Report{StoreFull: n.parts.Load().Engine.Stats().Full}
	if n.port != nil {
		r.OldGateways = n.port.OldGatewayCount()
	}
	if p := n.serving(); p != nil && p.Clients != nil {
		r.Clients = p.Clients.OpenConnections()
	}
	return r
}

// counter counts keys; nil while there are none to be counted.
func (n *Node) counter() *nsstats.Counter {
	if p := n.parts.Load(); p != nil {
		return p.KeyCounter
	}
	return nil
}

// indexes are those of this node; nil while they are not open.
func (n *Node) indexes() *indexes.Maintainer {
	if p := n.parts.Load(); p != nil {
		return p.Indexes
	}
	return nil
}

// repairer compares replicas; nil while it does not.
func (n *Node) repairer() *repair.Repairer {
	if p := n.serving(); p != nil {
		return p.Repairer
	}
	return nil
}
