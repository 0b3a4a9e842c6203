package integration_test

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/store/storetest"
)

// slowKey is a key whose writes wait until a time.
type slowKey struct {
	name  string
	until time.Time
}

// slowKeyStore delays the writes of one key.
type slowKeyStore struct {
	store.Engine
	slow    *atomic.Pointer[slowKey]
	delayed sync.WaitGroup
}

const slowWriteTime = 6 * time.Second

func (s *slowKeyStore) Write(w *store.Write) {
	key := s.slow.Load()
	if key == nil || key.name != string(w.Key) {
		s.Engine.Write(w)
		return
	}
	s.delayed.Go(func() {
		time.Sleep(time.Until(key.until))
		s.Engine.Write(w)
	})
}

func (s *slowKeyStore) Close() error {
	s.delayed.Wait()
	return s.Engine.Close()
}

func (s *slowKeyStore) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(s, b, entries, skipped, w)
}

// startSlowPipeline starts three nodes. The first one runs a pipeline that deletes a slow key, and then another.
// That node coordinates both keys. The function returns once the second delete has taken effect.
func startSlowPipeline(t *testing.T) (all []*node.Node, c *client, fast string) {
	t.Helper()
	var slow atomic.Pointer[slowKey]
	var join []string
	for range 3 {
		engine, err := memory.Open(memory.Config{Buckets: 64})
		if err != nil {
			t.Fatal(err)
		}
		all = append(all, startWith(t, func(c *node.Config) {
			c.Engine, c.RequestTimeout = &slowKeyStore{Engine: engine, slow: &slow}, 2*slowWriteTime
		}, join...))
		join = []string{all[0].PeerAddr()}
	}
	awaitSettled(t, len(all), all...)
	c = dial(t, all[0])
	var keys []string
	for i := 0; len(keys) < 2; i++ {
		key := fmt.Sprint("k", i, ".")
		if all[0].Topology().LocateKey([]byte(key), new(kv.Placement)).Route.Members[0] == all[0].ID() {
			keys = append(keys, key)
			if reply := c.roundTrip("set " + key + " 0 0 1\r\nx\r\n"); reply != "STORED" {
				t.Fatal(reply)
			}
		}
	}
	slow.Store(&slowKey{keys[0], time.Now().Add(slowWriteTime)})
	if _, err := fmt.Fprintf(c.c, "delete %s\r\ndelete %s\r\n", keys[0], keys[1]); err != nil {
		t.Fatal(err)
	}
	time.Sleep(slowWriteTime / 100) // Virtual time
	return all, c, keys[1]
}

func TestListingWaitsForHeldDelete(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all, _, fast := startSlowPipeline(t)
		start := time.Now()
		page, err := all[1].ListPage(t.Context(), &kv.List{Prefixes: [][]byte{[]byte(fast)}})
		if err != nil || len(page.Keys) > 0 || !page.Done {
			t.Fatalf("%+v, %v", page, err)
		}
		if took := time.Since(start); took < slowWriteTime*9/10 {
			t.Errorf("the listing has revealed the second delete after %v, before the first one", took)
		}
	})
}

// The owner counts only the first two replicas that accept its hold, so one of the two runs stops such a replica.
func TestPlannedStopLetsSlowPipelineFinish(t *testing.T) {
	for _, stopped := range []int{1, 2} {
		t.Run(fmt.Sprint(stopped), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				all, c, _ := startSlowPipeline(t)
				stop(t, all[stopped])
				for range 2 {
					if reply := c.roundTrip(""); reply != "DELETED" {
						t.Errorf("got %q", reply)
					}
				}
			})
		})
	}
}
