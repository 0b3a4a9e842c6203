//go:build deploy

package deploy

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

const (
	writers       = 4
	writeInterval = 40 * time.Millisecond
)

// load configures clients that write new keys and read them back, without retries.
type load struct {
	address string
	// reconnect opens a new connection for each request.
	reconnect bool
	// mayFail allows errors. A miss or a wrong value always fails the test.
	mayFail bool
}

// ledger records all acknowledged writes. Each key's value is the key itself.
// A key is written only once, so these tests do not need the model of package acked.
type ledger struct {
	mu   sync.Mutex
	keys []string
}

func newClient(address string) *memcache.Client {
	c := memcache.New(address)
	c.Timeout = 10 * time.Second
	return c
}

// runUnderLoad runs action while clients write, and then checks every write in the ledger.
func (l *ledger) runUnderLoad(t *testing.T, cfg load, action func()) {
	t.Helper()
	before := len(l.keys)
	failures := make([][]error, writers)
	ctx, cancel := context.WithTimeout(t.Context(), commandTimeout)
	var wg sync.WaitGroup
	defer wg.Wait()
	defer cancel()
	for i := range writers {
		wg.Go(func() { failures[i] = l.writeKeys(ctx, t, cfg) })
	}
	action()
	cancel()
	wg.Wait()

	failed := slices.Concat(failures...)
	t.Logf("%d writes were acknowledged, and %d requests failed", len(l.keys)-before, len(failed))
	if len(l.keys) == before || len(failed) > 0 && !cfg.mayFail {
		t.Errorf("the clients were not served; first error: %v", cmp.Or(failed...))
	}
	checkKeys(t, cfg.address, l.keys)
}

// writeKeys returns the errors of failed requests. It tries a last write after ctx ends.
func (l *ledger) writeKeys(ctx context.Context, t *testing.T, cfg load) (failures []error) {
	c := newClient(cfg.address)
	defer func() { _ = c.Close() }()
	endRequest := func(err error) {
		if err != nil {
			failures = append(failures, err)
		}
		if cfg.reconnect {
			_ = c.Close() // The client stays usable.
		}
	}
	for isLast := false; !isLast; time.Sleep(writeInterval) {
		isLast = ctx.Err() != nil
		key := rand.Text()
		err := c.Set(&memcache.Item{Key: key, Value: []byte(key)})
		endRequest(err)
		if err != nil {
			continue
		}
		l.mu.Lock()
		l.keys = append(l.keys, key)
		l.mu.Unlock()
		item, err := c.Get(key)
		endRequest(err)
		if errors.Is(err, memcache.ErrCacheMiss) || err == nil && string(item.Value) != key {
			t.Errorf("the acknowledged write of %s reads as %v, %v", key, item, err)
		}
	}
	return failures
}

func checkKeys(t *testing.T, address string, keys []string) {
	t.Helper()
	c := newClient(address)
	defer func() { _ = c.Close() }()
	for batch := range slices.Chunk(keys, 200) {
		items, err := c.GetMulti(batch)
		if err != nil {
			t.Fatalf("read the acknowledged writes: %v", err)
		}
		for _, key := range batch {
			if item := items[key]; item == nil || string(item.Value) != key {
				t.Fatalf("the acknowledged write of %s is lost: got %v", key, item)
			}
		}
	}
	t.Logf("all %d acknowledged writes are present", len(keys))
}
