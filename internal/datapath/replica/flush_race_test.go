package replica_test

import (
	"errors"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// overtakenEngine calls beforeRead at the start of each lookup.
type overtakenEngine struct {
	store.Engine
	beforeRead func()
}

func (e *overtakenEngine) Head(b kv.Bucket, hash uint64, key []byte) (store.ReadResult, error) {
	e.beforeRead()
	return e.Engine.Head(b, hash, key)
}

func (e *overtakenEngine) Get(b kv.Bucket, hash uint64, key, dst []byte, at store.AccessTime) (store.ReadResult, []byte, error) {
	e.beforeRead()
	return e.Engine.Get(b, hash, key, dst, at)
}

// A flush and its purge happen between a call's check of the epoch and its lookup.
func TestEarlierEpochSeesNoPurgeOfFlush(t *testing.T) {
	for name, run := range map[string]func(*replica.Local, *replica.Call) bool{
		"read":    (*replica.Local).Read,
		"prepare": (*replica.Local).Prepare,
		"offer":   (*replica.Local).Accept,
		"promise": (*replica.Local).PromiseIfAbsent,
	} {
		e := &overtakenEngine{Engine: memoryEngine(t), beforeRead: func() {}}
		h := openOver(t, e)
		h.EnableVolatilePromises(0, func(kv.Ballot) bool { return true })
		h.accept(t, "k", "v", ballot(5), 0)
		c := h.call("k")
		c.Ballot = ballot(9)
		c.IsNewKey = true
		e.beforeRead = func() {
			flushed := h.top.Load().Flush()
			if err := errors.Join(flushed.Seal(), storetest.Purge(e, c.Bucket, c.Hash, c.Key, ballot(5))); err != nil {
				t.Error(err)
			}
			h.top.Store(&flushed)
		}
		if run(h.Local, c); c.Status != replica.Fenced {
			t.Errorf("%s: got status %d, want Fenced", name, c.Status)
		}
	}
}
