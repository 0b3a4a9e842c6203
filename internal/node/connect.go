package node

import (
	"context"
	"encoding/json"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/node/follow"
	"unkai/internal/node/indexes"
	"unkai/internal/node/jobs"
	"unkai/internal/node/listen"
	"unkai/internal/node/membership"
	"unkai/internal/node/namespaces"
	"unkai/internal/node/repair"
	"unkai/internal/node/replica"
	"unkai/internal/node/status"
	"unkai/internal/peer"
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
	m, err := membership.New(membership.Config{
		Lookup: lookup, Self: n.self(), Version: n.cfg.Version, Address: n.peerAddress, Name: n.peerName(), Join: n.cfg.Join, Expect: n.cfg.Expect, Restored: n.cfg.Restored, First: n.firstTopology,
		Data: n.cfg.Data, Dir: n.dir, Network: network, Ready: n.ready, Serving: n.inbound.open.Load, Report: n.report, Touch: n.touch, Changed: n.topologyChanged,
		Phase: n.life.setPhase, Failed: n.life.fail, Clock: n.life.clock, Rand: n.cfg.Rand, Log: n.cfg.Log,
	})
	if err != nil {
		return err
	}
	opened.Store(m)
	self := status.Self{
		ID: n.id, Listen: addrOf(n.servers.listen), HTTP: addrOf(n.servers.http), Store: n.cfg.Store, Phase: n.life.Phase, Parts: n.parts.Load,
	}
	if self.Store == Disk {
		self.Sync = n.cfg.Sync
	}
	n.members = status.NewNodes(m, self)
	n.remotes = &replica.Remotes{Network: m.Network(), Timeout: n.cfg.RequestTimeout / 2}
	n.jobs = jobs.New(jobs.Config{
		Self: n.id, Managers: m, Nodes: n.members, Upgrades: m, Repairer: n.repairer, Counter: n.counter, Indexes: n.indexes, Random: n.random,
		Farewell: n.cfg.Farewell, Patience: n.cfg.Patience, Now: n.cfg.Now, Log: n.cfg.Log,
	})
	m.Answer("repair", n.jobs.OnRepair)
	m.Answer("keys", n.jobs.OnKeys)
	m.Answer("namespaces", n.jobs.OnNamespaces)
	m.Answer("indexes", n.jobs.OnIndexes)
	m.Answer("promise", n.onPromise)
	m.Answer("watermark", n.onWatermark)
	m.Answer("same", n.onSame)
	n.status = &status.Status{
		Members: n.members, Jobs: n.jobs, Port: n.port, Remotes: n.remotes, Address: n.peerAddress, Refuses: n.refuses,
		Version: n.cfg.Version, MaxConns: n.cfg.MaxConns, Settings: n.cfg.settings(), Clock: n.life.clock,
	}
	in := &n.inbound
	in.followers = follow.NewServer(follow.ServerConfig{
		Since: m.Since, Places: m.Places, Flush: m.Flush, Clock: n.life.clock, Stats: n.status.ClusterStats, Run: func() uint64 { return network.Run(n.id) },
		Lister: func() follow.Lister {
			if !in.open.Load() {
				return nil
			}
			return n
		},
	})
	m.Network().Handle(peer.Replica, &in.replicas)
	m.Network().Handle(peer.Reads, &in.reads)
	m.Network().Handle(peer.Operations, &in.operations)
	m.Network().Handle(peer.Repair, &in.repairs)
	m.Network().Handle(peer.Follow, in.followers)
	return nil
}

// self is this node as it wants to be in the topology.
func (n *Node) self() topology.Node {
	return topology.Node{ID: n.id, Weight: n.cfg.Weight, Zone: n.cfg.Zone, Manual: n.cfg.Attach == Manual}
}

// report is what this node says of itself to the others.
func (n *Node) report() membership.Report {
	r := membership.Report{Full: n.parts.Load().Engine.Stats().Full}
	if n.port != nil {
		r.OldGateways = n.port.OldGateways()
	}
	if p := n.serving(); p != nil && p.Clients != nil {
		r.Clients = p.Clients.Connections()
	}
	return r
}

// counter counts keys; nil while there are none to be counted.
func (n *Node) counter() *namespaces.Counter {
	if p := n.parts.Load(); p != nil {
		return p.Counter
	}
	return nil
}

// indexes are those of this node; nil while they are not open.
func (n *Node) indexes() *indexes.Keeper {
	if p := n.parts.Load(); p != nil {
		return p.Indexes
	}
	return nil
}

// onSame tells another node whether it holds the same as this one.
func (n *Node) onSame(from unkai.NodeID, question json.RawMessage) (any, error) {
	r := n.repairer()
	if r == nil {
		return nil, errNotOpen
	}
	var sum uint64
	if err := json.Unmarshal(question, &sum); err != nil {
		return nil, err
	}
	return r.OnSame(from, sum), nil
}

// repairer compares replicas; nil while it does not.
func (n *Node) repairer() *repair.Repairer {
	if p := n.serving(); p != nil {
		return p.Repairer
	}
	return nil
}
