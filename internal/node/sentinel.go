package node

import (
	"context"
	"fmt"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/server/sentinel"
)

// openSentinel creates the directory of a node that has a Sentinel port.
func (n *instance) openSentinel() {
	s := &n.servers
	bootID := n.members.Network().BootID
	if s.sentinel == nil {
		sentinel.DeclineOffers(n.rpc, func() uint64 { return bootID(n.id) })
		return
	}
	addresses := s.clientAddresses()
	s.directory = sentinel.NewDirectory(sentinel.Config{
		Self:        n.id,
		Name:        n.cfg.Sentinel.Name,
		Redis:       addresses.Redis,
		Sentinel:    addresses.Sentinel,
		RPC:         n.rpc,
		Members:     func() []unkai.NodeID { return n.members.Topology().NodeIDs() },
		IsReachable: n.members.IsReachable,
		BootID:      bootID,
		Fitness:     n.assessFitness,
		OnDemoted:   func() { s.frontend.DrainClients(s.redis) },
		Now:         n.cfg.Now,
		Log:         n.cfg.Log,
	})
}

func (n *instance) assessFitness() sentinel.Fitness {
	if !n.listeners.servesStrongKeys() || n.servers.redis.IsPaused() || n.members.SplitDetector.IsOutnumbered() {
		return sentinel.Unfit
	}
	if self, _ := n.members.Topology().Node(n.id); self.State == topology.Leaving || n.health.IsSlow(n.id) {
		return sentinel.LastResort
	}
	return sentinel.Fit
}

// switchSentinelPort keeps the Sentinel port open only while it can name a master. Every client library
// tries its next sentinel after a closed connection, but not after an error reply.
func (s *servers) switchSentinelPort(ctx context.Context) {
	for hasMaster := range s.directory.WatchAvailability(ctx) {
		if !hasMaster {
			s.sentinel.Pause()
			s.frontend.DrainClients(s.sentinel)
		} else if err := s.sentinel.Resume(); err != nil {
			s.process.Fail(fmt.Errorf("listen for Sentinel clients: %w", err))
			return
		}
	}
}
