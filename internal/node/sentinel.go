package node

import (
	"context"
	"fmt"

	"unkai/internal/cluster/homing"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/server/redis"
	"unkai/internal/server/sentinel"
)

// Any node can serve Sentinel clients, so the nodes with a Sentinel port agree on one of them as the master.

// openSentinel creates the directory, which tracks the master, if the node has a Sentinel port. A node
// without one only responds to the requests of those that have one.
func (n *instance) openSentinel() {
	s := &n.servers
	cluster := sentinel.Cluster{
		Self:        n.id,
		RPC:         n.rpc,
		Members:     func() []kv.NodeID { return listMembers(n.members.Topology()) },
		IsReachable: n.members.IsReachable,
		BootID:      n.members.Network().BootID,
		Dial:        n.cfg.Dial,
	}
	if cluster.Dial == nil {
		cluster.Dial = sentinel.DialTCP
	}
	if s.sentinel == nil {
		sentinel.AssistSentinels(cluster)
		return
	}
	addresses := s.clientAddresses()
	s.sentinelDirectory = sentinel.NewDirectory(sentinel.Config{
		Cluster:      cluster,
		Name:         n.cfg.Sentinel.Name,
		Redis:        addresses.Redis,
		Sentinel:     addresses.Sentinel,
		IsTranslated: n.cfg.Sentinel.AdvertiseRedis != "",
		Fitness:      n.assessFitness,
		OnDemoted:    func() { s.Frontend.DrainClients(s.Redis) },
		Now:          n.cfg.Now,
		Log:          n.cfg.Log,
	})
	n.selfCheck.CheckRedisAddress = s.sentinelDirectory.AddressError
}

// openHoming creates the component that makes the Sentinel master the home node. Every node needs it, because the
// master asks all members how many operations they have coordinated for each origin.
func (n *instance) openHoming() {
	cfg := homing.Config{
		Self:           n.id,
		RPC:            n.rpc,
		Topology:       n.members.Topology,
		ChangeTopology: n.members.ChangeTopology,
		Peers:          n.health.Peers,
		Faults:         n.members.StoreFaults,
		IsReady:        n.keys.isReady,
		Forwarded:      func() int64 { return n.keys.components.Load().Router.Stats().Forwarded },
		Log:            n.cfg.Log,
	}
	if d := n.servers.sentinelDirectory; d != nil {
		cfg.IsMaster = d.IsMaster
	}
	n.homing = homing.New(cfg)
}

// listMembers accepts a nil topology, because peers can send requests before this node has loaded its own.
func listMembers(top *topology.Topology) []kv.NodeID {
	if top == nil {
		return nil
	}
	return top.NodeIDs()
}

// redisRoles returns nil for a node without a Sentinel port.
func (s *servers) redisRoles() redis.Roles {
	if s.sentinelDirectory == nil {
		return nil
	}
	return s.sentinelDirectory
}

// assessFitness reports how well this node could serve as the master.
// The node is outnumbered if --join leads to at least as many nodes of other clusters as its own cluster has.
func (n *instance) assessFitness() sentinel.Fitness {
	if !n.listeners.servesStrongKeys() || n.servers.Redis.IsPaused() || n.members.SplitDetector.IsOutnumbered() {
		return sentinel.Unfit
	}
	if self, _ := n.members.Topology().Node(n.id); self.State == topology.Leaving || n.health.Peers().IsSlow(n.id) {
		return sentinel.LastResort
	}
	return sentinel.Fit
}

// switchSentinelPort keeps the Sentinel port open only while it can name a master. Every client library
// tries its next sentinel after a closed connection, but not after an error reply.
func (s *servers) switchSentinelPort(ctx context.Context) {
	for hasMaster := range s.sentinelDirectory.WatchAvailability(ctx) {
		if !hasMaster {
			s.sentinel.Pause()
			s.Frontend.DrainClients(s.sentinel)
		} else if err := s.sentinel.Resume(); err != nil {
			s.process.Fail(fmt.Errorf("listen for Sentinel clients: %w", err))
			return
		}
	}
}
