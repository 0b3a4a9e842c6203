package memcache

import (
	"errors"
	"testing"

	"unkai/internal/core/kv"
)

func TestEachOperationIsObservedOnce(t *testing.T) {
	h := startServer(t, nil)
	h.handler.fail, h.handler.failKey = &kv.Result{Status: kv.Failed, Err: errors.New("no")}, "bad"
	c := h.dial(t)
	c.send("set a 0 0 1\r\nx\r\nget b c d\r\nstats reset\r\nset bad 0 0 1\r\nx\r\n")
	c.want("STORED\r\nEND\r\nRESET\r\nSERVER_ERROR not applied: no\r\n")
	session := h.NewSession()
	defer session.Close()
	session.Do(&kv.Op{Kind: kv.Delete, Key: []byte("a")})
	want := [kv.Kinds]uint64{kv.Get: 3, kv.Set: 2, kv.Delete: 1}
	for kind, got := range h.Durations() {
		if got.Count() != want[kind] {
			t.Errorf("observed %d %v operations, want %d", got.Count(), kv.Kind(kind), want[kind])
		}
	}
}
