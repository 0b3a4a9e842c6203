package api

import (
	"strings"

	"unkai"
	"unkai/internal/core/topology"
)

// UnderReplication are the buckets one of whose replicas has lost what it held, and that nobody
// else has taken the place of: they survive less than they should.
type UnderReplication struct {
	Buckets int `json:"buckets"`
	// Remedy is what gives them another replica: a command, or that it comes by itself.
	Remedy string `json:"remedy"`
}

// newHoles are those of a topology; nil: there are none.
func newHoles(top *topology.Topology, alive func(unkai.NodeID) bool) *UnderReplication {
	h := &UnderReplication{Buckets: top.CountUnderReplicated()}
	if h.Buckets == 0 {
		return nil
	}
	var wait []string // for an operator
	soon := false
	for _, n := range top.Nodes {
		if n.State == topology.Recognised && alive(n.ID) {
			if soon = soon || !n.ManualAttach; n.ManualAttach {
				wait = append(wait, n.ID.String())
			}
		}
	}
	switch {
	case top.Job != nil:
		h.Remedy = "wait for the running job to end"
	case soon:
		h.Remedy = "wait for the new node to be attached automatically"
	case len(wait) > 0:
		h.Remedy = "unkai attach " + strings.Join(wait, " ")
	default:
		h.Remedy = "unkai rebalance"
	}
	return h
}

// restoreAdvice replaces --give-up-lost, which changes the topology and so needs a manager quorum.
const restoreAdvice = "if a majority of the managers is permanently lost, restore a backup into a new cluster with 'unkai restore'"

// ifUnrecoverable returns the advice for nodes that cannot be restarted with their data.
func (s *FaultTolerance) ifUnrecoverable() string {
	if s.Managers.Spare < 0 {
		return restoreAdvice
	}
	return "if that is impossible, preview the data loss with 'unkai plan detach NODE… --give-up-lost'"
}

// owingNext returns the advice for a drained node that may store the only copy of some writes.
func (s *FaultTolerance) owingNext(id string) string {
	if s.Managers.Spare < 0 {
		return "Restart it"
	}
	return "Restart it, or discard those writes with 'unkai detach " + id + " --give-up-lost'"
}

// lostNext returns the advice for buckets that have no quorum even if all nodes return.
func (s *FaultTolerance) lostNext() string {
	if s.Managers.Spare < 0 {
		return "first restart the managers that are down; " + restoreAdvice
	}
	first := ""
	if s.Migrating > 0 {
		first = "run 'unkai job cancel', then "
	}
	return first + "preview the data loss with 'unkai plan rebalance --give-up-lost', or restore all nodes from copies of their data directories"
}
