package recovery

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
)

// A recovery fences the nodes that the operator names with --lost, and undoes their later writes. This file uses a
// survey to check that those nodes have stopped.

// checkNotRunning returns an error if a lost node may have rejected a handshake. Otherwise it returns
// the addresses at which the node may be running beyond a network partition.
//
// A cluster that was restored from snapshots may be a copy of one that still runs. IsAwaited means that it was
// restored without this node's snapshot. With newIdentity, the operator declares the cluster a copy.
func (s *survey) checkNotRunning(id kv.NodeID, newIdentity bool) (unchecked []string, err error) {
	// The originals of a cluster's copy are running, and the copy cannot fence them.
	mayBeCopy := s.top.IsAwaited(id) || s.find(func(r *report) bool { return r.Restoring }) != 0
	for _, addr := range s.listAddressesOf(id) {
		result, isDialed := s.dialed[addr] // The addresses of survivors are not dialed.
		rejection, isRejected := errors.AsType[*peer.HandshakeError](result.err)
		switch {
		case !isDialed || result.id != 0: // Another node of this cluster has the address.
		case mayBeCopy && (newIdentity || errors.Is(result.err, peer.ErrOtherCluster)): // The original may have it.
		case !isRejected:
			unchecked = append(unchecked, addr)
		case rejection.Node == 0 || rejection.Node == id:
			return nil, fmt.Errorf("%w: node %v appears to be running: %w\n%s",
				api.ErrConflict, id, rejection, api.RunningNodeAdvice)
		}
	}
	return unchecked, nil
}

func (s *survey) listAddressesOf(id kv.NodeID) (out []string) {
	for _, r := range s.reports {
		out = append(out, r.Book[id].Peer, r.Book[id].HostPort)
	}
	slices.Sort(out)
	return slices.Compact(out)
}

// findLastContact returns the time of the latest announcement that a survivor has received from a lost node, or 0.
func (s *survey) findLastContact(survivor *report) (at int64) {
	for _, id := range s.top.NodeIDs() {
		if s.reports[id] == nil {
			at = max(at, cmp.Or(survivor.HeardAt[id], survivor.Book[id].AnnouncedAt))
		}
	}
	return at
}
