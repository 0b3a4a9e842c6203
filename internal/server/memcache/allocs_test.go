package memcache

import (
	"strings"
	"testing"

	"unkai"
	"unkai/internal/test/testenv"
)

// okHandler returns the same successful result for every operation.
type okHandler struct{}

func (okHandler) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK, Item: unkai.Item{Value: b.Ops[0].Key, CAS: 1}})
	}
}

func TestParsingDoesNotAllocate(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	s := New(Config{Handler: okHandler{}, Now: func() int64 { return testNow }, MaxValueLen: 1 << 20})
	for _, in := range []string{"get key\r\n", "set key 0 0 5\r\nhello\r\n", "incr key 1\r\n", "mg key v t c q\r\n", "delete key\r\n",
		encodeRequests(frame{op: opGetKQ, key: "key"}), encodeRequests(frame{op: opSet, extras: noExtras, key: "key", value: "hello"}), encodeRequests(frame{op: opIncr, extras: byOne, key: "key"}), encodeRequests(frame{op: opNoop})} {
		c := newConn(s, nil)
		c.buf = []byte(strings.Repeat(in, 16))
		run := func() {
			c.r, c.w, c.out = 0, len(c.buf), c.out[:0]
			c.processBatch()
		}
		if n := testing.AllocsPerRun(50, run); n != 0 {
			t.Errorf("%q: %v allocations for 16", in, n)
		}
	}
}
