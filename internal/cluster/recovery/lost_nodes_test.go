package recovery

import (
	"errors"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

// A recovery must not start while a lost node appears to run, and must name the addresses that it could not check.
func TestCheckNotRunning(t *testing.T) {
	const lost = 3
	rejection := func(id kv.NodeID, cause error) fetchedReport {
		return fetchedReport{err: &peer.HandshakeError{Node: id, Err: cause}}
	}
	for name, c := range map[string]struct {
		result                 fetchedReport
		isRestoring, isAwaited bool
		newIdentity            bool
		isUnchecked, isRunning bool
	}{
		"another member":         {result: fetchedReport{id: 2}},
		"no response":            {result: fetchedReport{err: errors.New("timeout")}, isUnchecked: true},
		"the node rejects":       {result: rejection(lost, nil), isRunning: true},
		"an unknown process":     {result: rejection(0, nil), isRunning: true},
		"another node rejects":   {result: rejection(9, nil)},
		"another cluster":        {result: rejection(lost, peer.ErrOtherCluster), isRunning: true},
		"the original of a copy": {result: rejection(lost, peer.ErrOtherCluster), isRestoring: true},
		"an awaited original":    {result: rejection(lost, peer.ErrOtherCluster), isAwaited: true},
		"a declared copy":        {result: rejection(lost, nil), isRestoring: true, newIdentity: true},
		"an undeclared copy":     {result: rejection(lost, nil), isRestoring: true, isRunning: true},
		"no copy":                {result: rejection(lost, nil), newIdentity: true, isRunning: true},
	} {
		top := newTopology(t)
		if c.isAwaited {
			top = newTopology(t, afterRestore)
		}
		book := map[kv.NodeID]datadir.Address{lost: {Peer: "address", HostPort: "undialed"}}
		s := survey{
			top:     top,
			reports: map[kv.NodeID]*report{1: {Book: book, Restoring: c.isRestoring}, 2: {Book: book}},
			dialed:  map[string]fetchedReport{"address": c.result},
		}
		unchecked, err := s.checkNotRunning(lost, c.newIdentity)
		if (len(unchecked) > 0) != c.isUnchecked || len(unchecked) > 1 || (err != nil) != c.isRunning {
			t.Errorf("%s: got %q, %v", name, unchecked, err)
		}
	}
}

// The last contact covers only lost nodes, and omits the announcements that other nodes have passed on.
func TestFindLastContact(t *testing.T) {
	book := map[kv.NodeID]datadir.Address{1: {AnnouncedAt: 90}, 2: {AnnouncedAt: 20}, 3: {AnnouncedAt: 30}}
	for heardAt, want := range map[int64]int64{0: 30, 25: 25, 10: 20} {
		r := &report{Book: book, HeardAt: map[kv.NodeID]int64{3: heardAt}}
		s := survey{top: newTopology(t), reports: map[kv.NodeID]*report{1: r}}
		if got := s.findLastContact(r); got != want {
			t.Errorf("heard from node 3 at %d: got %d, want %d", heardAt, got, want)
		}
	}
}
