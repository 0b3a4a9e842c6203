package integration_test

import (
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// unreadableStore reports one key as corrupt, even after it is overwritten.
type unreadableStore struct {
	store.Engine
	key atomic.Pointer[string]
}

func (s *unreadableStore) isUnreadable(key []byte) bool {
	bad := s.key.Load()
	return bad != nil && *bad == string(key)
}

func (s *unreadableStore) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	if s.isUnreadable(key) {
		return store.ReadResult{}, dst, store.ErrCorrupt
	}
	return s.Engine.Get(b, hash, key, dst, a)
}

func (s *unreadableStore) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	if s.isUnreadable(key) {
		return store.ReadResult{}, store.ErrCorrupt
	}
	return s.Engine.Head(b, hash, key)
}

func (s *unreadableStore) Write(w *store.Write) {
	if !s.isUnreadable(w.Key) {
		s.Engine.Write(w)
		return
	}
	w.Err = store.ErrCorrupt
	w.Callback.WriteDone(w)
}

func (s *unreadableStore) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(s, b, entries, skipped, w)
}

// Every node counts another node's corruption until it is gone, with or without gossip. The Merkle
// trees stay equal, but a repair must not succeed.
func TestAllNodesReportCorruption(t *testing.T) {
	for _, size := range []int{3, 18} {
		t.Run(strconv.Itoa(size), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) { testAllNodesReportCorruption(t, size) })
		})
	}
}

func testAllNodesReportCorruption(t *testing.T, size int) {
	engine, err := envOf(t).openStore("victim", 64)
	if err != nil {
		t.Fatal(err)
	}
	disk := &unreadableStore{Engine: engine}
	victim := startWith(t, func(c *node.Config) { c.Engine = disk })
	all := make([]*node.Node, size)
	all[0] = victim
	var started sync.WaitGroup
	for i := 1; i < size; i++ {
		started.Go(func() { all[i] = startWith(t, withDefaults, victim.PeerAddr()) })
	}
	started.Wait()
	awaitSettled(t, size, all...)
	top, key := victim.Topology(), "k"
	for i := 0; top.Route(top.Space().Bucket(top.Space().Hash([]byte(key)))).Members[0] != victim.ID(); i++ {
		key = "k" + strconv.Itoa(i)
	}
	disk.key.Store(&key)
	fetchBody(t, victim, "/v1/explain?key="+key) // Reads every replica

	for _, n := range all {
		_, summary := awaitStatus(t, n, func(s *api.Status) bool { return len(s.FaultTolerance.Corrupt) == 1 })
		checkContains(t, summary, "CORRUPT: node "+victim.ID().String(), "tolerates: 0 node failures")
	}
	checkContains(t, fetchBody(t, all[1], "/metrics"), "unkai_nodes_corrupt 1", "unkai_restart_safe 0")
	checkContains(t, fetchBody(t, all[1], "/v1/nodes"), "CORRUPT: 1 of its keys")
	if size == 3 {
		var run api.RepairReport
		post(t, all[1], "/v1/repair", api.RepairRequest{}, &run)
		awaitStatus(t, all[1], func(*api.Status) bool {
			return strings.Contains(fetchBody(t, all[1], "/v1/repair"), `"running": false`)
		})
		checkContains(t, fetchBody(t, all[1], "/v1/repair"), `"equal": 63`, "has corrupt records")
	}

	disk.key.Store(nil)
	for _, n := range all {
		awaitStatus(t, n, func(s *api.Status) bool { return len(s.FaultTolerance.Corrupt) == 0 && s.FaultTolerance.RestartSafe })
	}
}
