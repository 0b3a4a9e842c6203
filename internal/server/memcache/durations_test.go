package memcache

import (
	"errors"
	"testing"

	"unkai"
)

func TestEachOperationIsObservedOnce(t *testing.T) {
	h := startServer(t, nil)
	h.handler.fail, h.handler.failKey = &unkai.Result{Status: unkai.Failed, Err: errors.New("no")}, "bad"
	c := h.dial(t)
	c.send("set a 0 0 1\r\nx\r\nget b c d\r\nstats reset\r\nset bad 0 0 1\r\nx\r\n")
	c.want("STORED\r\nEND\r\nRESET\r\nSERVER_ERROR not applied: no\r\n")
	session := h.NewSession()
	defer session.Close()
	session.Do(&unkai.Op{Kind: unkai.Delete, Key: []byte("a")})
	want := [unkai.Kinds]uint64{unkai.Get: 3, unkai.Set: 2, unkai.Delete: 1}
	for kind, got := range h.Durations() {
		if got.Count() != want[kind] {
			t.Errorf("observed %d %v operations, want %d", got.Count(), unkai.Kind(kind), want[kind])
		}
	}
}
