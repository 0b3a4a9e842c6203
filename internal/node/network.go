package node

import (
	"context"
	"sync/atomic"

	"unkai/internal/api"
	"unkai/internal/cluster/controller"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/cluster/jobs"
	"unkai/internal/cluster/membership"
	"unkai/internal/cluster/recovery"
	"unkai/internal/cluster/startup"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
	"unkai/internal/node/status"
	"unkai/internal/peer"
	"unkai/internal/peer/positions"
	"unkai/internal/peer/rpc"
	"unkai/internal/peer/slownodes"
	"unkai/internal/query/indexes"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/repair"
	"unkai/internal/server/listen"
)

// openNetwork creates the components that do not need the store: the peer transport, the
// membership, the job operator, the status reporter and the watch server. Requests that need the
// store are rejected until it is open.
//
// Data requests use m.Network(), which rejects them while the data directory may be stale (quarantine).
// clientNetwork wraps it to sample response times. Control RPCs, health checks and disaster recovery use the plain
// network, so the quarantine does not block them.
func (n *instance) openNetwork() error {
	var isWired atomic.Bool // Set once the components that the port's callbacks use exist
	var network peer.Network
	if n.cfg.Network != nil {
		network = n.cfg.Network(n.id)
	} else {
		if err := n.openPort(&isWired); err != nil {
			return err
		}
		network = n.port
	}
	n.rpc = rpc.NewEndpoint(n.id, network)
	n.health = slownodes.New(n.id, network, n.cfg.Log)
	m, err := n.newMembership(network)
	if err != nil {
		return err
	}
	n.members = m
	n.data.starter = startup.New(n.members, n.initialTopology, n.cfg.Store == StoreDisk)
	n.health.SetMembers(slownodes.Members{
		Topology:    m.Topology,
		IsAlive:     m.Network().IsAlive,
		IsServing:   m.HasReportedServing,
		IsFull:      m.IsFull,
		ReusesSpace: n.cfg.Store == StoreMemory,
	})
	n.selfCheck = &status.SelfCheck{
		Self:          n.id,
		Members:       m,
		Port:          n.port,
		Certs:         n.servers.Certs,
		Retries:       &n.retries,
		CheckPeerKey:  n.servers.checkPeerKey,
		CheckFiles:    n.data.checkFiles,
		CheckStart:    n.checkStart,
		Address:       n.servers.peerAddress,
		LoopbackNames: n.servers.describeLoopbackNames(),
		Log:           n.cfg.Log,
	}
	n.recovery = n.newParticipant(network)
	if fenced, ok := network.(FencedNetwork); ok {
		fenced.SetParticipant(n.recovery, n.trackedPositions())
	}
	isWired.Store(true)
	m.ConnectPeers()
	// A replica call gets less time than its coordinator, which has 3/4 of RequestTimeout.
	n.remotes = &replica.Remotes{Network: n.clientNetwork(), Peers: n.health.Peers, Timeout: n.cfg.RequestTimeout / 2}
	n.openHolds()
	n.openJobs()
	n.registerHandlers()
	n.openStatus()
	n.openSentinel() // For clients that find their server through Redis Sentinel
	n.openHoming()
	in := &n.inbound
	in.watchServer = n.newWatchServer(network)
	m.Network().Handle(peer.MsgReplica, &in.replicas)
	m.Network().Handle(peer.MsgReads, &in.reads)
	m.Network().Handle(peer.MsgOperations, &in.operations)
	m.Network().Handle(peer.MsgBucketRPC, &in.bucketRPCs)
	m.Network().Handle(peer.MsgHandover, &in.handovers)
	m.Network().Handle(peer.MsgWatch, in.watchServer)
	return nil
}

func (n *instance) newMembership(network peer.Network) (*membership.Membership, error) {
	var lookup func(context.Context, string) []string // An injected Network has no DNS names
	var countOldGateways func() int
	var hasWrongVersion func(kv.NodeID) bool
	if n.port != nil {
		lookup = listen.Lookup
		countOldGateways = n.port.OldGatewayCount
		hasWrongVersion = n.port.HasWrongVersion
	}
	return membership.New(membership.Config{
		Resolve:          lookup,
		Self:             n.topologyNode(),
		Version:          n.cfg.Version,
		Address:          n.servers.peerAddress,
		Hostname:         n.servers.peerHostname(),
		Join:             n.cfg.Join,
		Expect:           n.cfg.Expect,
		OnStale:          func() { n.process.interrupt(ErrRestart) },
		DataDir:          n.cfg.DataDir,
		Dir:              n.data.dir,
		Network:          network,
		RPC:              n.rpc,
		Peers:            n.health.Peers,
		OnPeerChange:     n.health.NotifyChange,
		IsReady:          n.keys.isReady,
		IsServing:        n.inbound.isOpen.Load,
		Report:           n.keys.membershipReport,
		CountOldGateways: countOldGateways,
		HasWrongVersion:  hasWrongVersion,
		RecordAlive:      n.data.advanceGeneration,
		OnTopologyChange: n.onTopologyChange,
		OnPhase:          n.process.setPhase,
		OnFailure:        n.process.Fail,
		Clock:            n.process.clock,
		Rand:             n.cfg.Rand,
		Log:              n.cfg.Log,
		StoreFaults:      n.storeFaults,
		Retries:          &n.retries,
	})
}

// openHolds creates the table of holds, which needs no store, and the client that places them.
func (n *instance) openHolds() {
	n.holdTable = hold.NewTable(n.members.View)
	if top := n.members.Topology(); top != nil && len(top.Nodes) > 1 {
		// The holds that the previous process had accepted may still last, so every key counts as held for one lease.
		n.holdTable.RecordRestart()
	}
	n.members.Network().Handle(peer.MsgHold, n.holdTable)
	n.holds = hold.NewClient(hold.Config{
		Self:     n.id,
		Table:    n.holdTable,
		Network:  n.members.Network(),
		Topology: n.members.View,
		Peers:    n.health.Peers,
		Timeout:  n.cfg.RequestTimeout,

		OnNewerTopology: n.members.NotifyNewerTopology,
	})
}

// openJobs creates the operator of jobs.
func (n *instance) openJobs() {
	n.jobs = jobs.New(jobs.Config{
		Self:             n.id,
		Managers:         n.members,
		Nodes:            n.members,
		Upgrades:         n.members,
		RPC:              n.rpc,
		FetchLoads:       controller.Client{Members: n.members, RPC: n.rpc}.FetchLoads,
		Repairer:         n.keys.repairer,
		KeyCounter:       n.keys.keyCounter,
		Indexes:          n.keys.indexMaintainer,
		NewRepairID:      n.randomID,
		ListHostsToKeep:  n.listHostsToKeep,
		ListGatewayHosts: func(ctx context.Context) []string { return n.status.ListGatewayHosts(ctx) },
		CheckMayOpen:     n.checkMayOpen,
		DrainTimeout:     n.cfg.DrainTimeout,
		MinAutoReplace:   n.cfg.MinAutoReplace,
		Now:              n.cfg.Now,
		Log:              n.cfg.Log,
	})
	n.jobs.RegisterHandlers()
}

func (n *instance) openStatus() {
	n.status = &status.Reporter{
		Self:    n.id,
		Version: n.cfg.Version,
		Addresses: api.Addresses{
			Listen:   listen.FormatAddr(n.servers.Memcached),
			Redis:    listen.FormatAddr(n.servers.Redis),
			Sentinel: listen.FormatAddr(n.servers.sentinel),
			HTTP:     listen.FormatAddr(n.servers.HTTP),
		},
		Metrics:          listen.FormatAddr(n.servers.Metrics),
		Launch:           n.cfg.Launch,
		Store:            n.cfg.Store,
		Sync:             n.cfg.syncPolicy(),
		Settings:         n.cfg.settingsLines(),
		Members:          n.members,
		RPC:              n.rpc,
		Jobs:             n.jobs,
		Recovery:         n.recovery,
		EventLog:         n.process.events,
		ReplacedStores:   n.data.replaced.list,
		SelfCheck:        n.selfCheck,
		Port:             n.port,
		Remotes:          n.remotes,
		Health:           n.health,
		Clock:            n.process.clock,
		Certs:            n.servers.Certs,
		Address:          n.servers.peerAddress,
		Phase:            n.process.Phase,
		RejectReason:     n.servers.rejectReason,
		ServesStrongKeys: n.listeners.servesStrongKeys,
		ListFindings:     n.listFindings,
		Sources:          n.keys.statusSources,
		FillStatus:       n.keys.fillStatus,
		Report:           n.keys.report,
	}
	n.status.CollectDiagnostics = n.collectDiagnostics
	n.status.RegisterHandlers()
}

// newWatchServer creates the server through which gateways follow the topology, flush and list keys.
func (n *instance) newWatchServer(network peer.Network) *gatewaylink.Server {
	return gatewaylink.NewServer(gatewaylink.ServerConfig{
		UpdateSince:   n.members.UpdateSince,
		MemberAddrs:   n.members.MemberAddrs,
		Clock:         n.process.clock,
		Stats:         n.status.ClusterStats,
		BootID:        func() uint64 { return network.BootID(n.id) },
		OnReport:      n.status.RecordGatewayReport,
		Flush:         n.members.Flusher.Flush,
		FlushDisabled: n.cfg.DisableFlushAll,
		Replicas:      &n.keys,
		OnEvent:       n.process.events.Add,
		Lister: func() gatewaylink.Lister {
			if !n.inbound.isOpen.Load() {
				return nil
			}
			return &n.keys
		},
	})
}

// FencedNetwork is a Config.Network that emulates the peer handshake.
// A disaster recovery changes the cluster's handshake ID, so the handshake rejects (fences) the nodes that took
// no part.
// The network gets this node's handshake ID from the Participant. Unless the Tracker is nil, the network exchanges
// positions.
type FencedNetwork interface {
	SetParticipant(*recovery.Participant, *positions.Tracker)
}

// topologyNode returns the entry that this node requests for itself in the topology.
func (e *env) topologyNode() topology.Node {
	return topology.Node{ID: e.id, Weight: e.cfg.Weight, Zone: e.cfg.Zone, ManualAttach: e.cfg.Attach == AttachManual}
}

// membershipReport returns the node's part of a heartbeat. The components must be open.
func (k *keyService) membershipReport() membership.Report {
	r := membership.Report{StoreFull: k.components.Load().Engine.Stats().Full}
	if p := k.servingComponents(); p != nil {
		r.Clients = p.Frontend.OpenConnections()
	}
	return r
}

// keyCounter returns nil until the components are open.
func (k *keyService) keyCounter() *nsstats.Counter {
	if p := k.components.Load(); p != nil {
		return p.KeyCounter
	}
	return nil
}

// indexMaintainer returns nil until the components are open.
func (k *keyService) indexMaintainer() *indexes.Maintainer {
	if p := k.components.Load(); p != nil {
		return p.Indexes
	}
	return nil
}

// repairer returns nil while the node is starting or stopping.
func (k *keyService) repairer() *repair.Repairer {
	if p := k.servingComponents(); p != nil {
		return p.Repairer
	}
	return nil
}
