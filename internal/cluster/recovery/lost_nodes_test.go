package recovery

import (
	"errors"
	"testing"

	"unkai"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

// A recovery must not start while a lost node appears to run, and must name the addresses that it could not check.
func TestCheckNotRunning(t *testing.T) {
	const lost = 3
	rejection := func(id unkai.NodeID, cause error) fetchedReport {
		return fetchedReport{err: &peer.HandshakeError{Node: id, Err: cause}}
	}
	for name, c := range map[string]struct {
		result                 fetchedReport
		isRestoring            bool
		isUnchecked, isRunning bool
	}{
		"another member":         {result: fetchedReport{id: 2}},
		"no response":            {result: fetchedReport{err: errors.New("timeout")}, isUnchecked: true},
		"the node rejects":       {result: rejection(lost, nil), isRunning: true},
		"an unknown process":     {result: rejection(0, nil), isRunning: true},
		"another node rejects":   {result: rejection(9, nil)},
		"another cluster":        {result: rejection(lost, peer.ErrOtherCluster), isRunning: true},
		"the original of a copy": {result: rejection(lost, peer.ErrOtherCluster), isRestoring: true},
	} {
		book := map[unkai.NodeID]datadir.Address{lost: {Peer: "address"}}
		s := survey{
			top:     newTopology(t),
			reports: map[unkai.NodeID]*report{1: {Book: book, Restoring: c.isRestoring}},
			dialed:  map[string]fetchedReport{"address": c.result},
		}
		unchecked, err := s.checkNotRunning(lost, false)
		if (len(unchecked) > 0) != c.isUnchecked || (err != nil) != c.isRunning {
			t.Errorf("%s: got %q, %v", name, unchecked, err)
		}
	}
}
