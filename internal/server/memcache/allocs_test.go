package memcache

import (
	"io"
	"iter"
	"os"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/test/frontendtest"
	"unkai/internal/test/testenv"
)

// okHandler returns the same successful result for every operation.
type okHandler struct{}

func (okHandler) Do(b *kv.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, kv.Result{Status: kv.OK, Item: kv.Item{Value: b.Ops[0].Key, CAS: 1}})
	}
}

func TestParsingDoesNotAllocate(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	s := frontendtest.New(frontend.Config{
		Handler: okHandler{}, Now: func() int64 { return testNow }, MaxConns: 100, MaxValueLen: 1 << 20,
	})
	for _, in := range []string{"get key\r\n", "set key 0 0 5\r\nhello\r\n", "incr key 1\r\n", "mg key v t c q\r\n", "delete key\r\n",
		encodeRequests(frame{op: opGetKQ, key: "key"}), encodeRequests(frame{op: opSet, extras: noExtras, key: "key", value: "hello"}), encodeRequests(frame{op: opIncr, extras: byOne, key: "key"}), encodeRequests(frame{op: opNoop})} {
		run := startRepeater(t, s, []byte(strings.Repeat(in, 16)))
		if n := testing.AllocsPerRun(50, run); n != 0 {
			t.Errorf("%q: %v allocations for 16", in, n)
		}
	}
}

// repeatingConn delivers the same input each time its connection resumes.
type repeatingConn struct {
	scriptedConn
	input []byte
	yield func(struct{}) bool
}

func (c *repeatingConn) Read(b []byte) (int, error) {
	if c.polling {
		return 0, os.ErrDeadlineExceeded
	}
	if c.out.Reset(); !c.yield(struct{}{}) {
		return 0, io.EOF
	}
	return copy(b, c.input), nil
}

// startRepeater returns a function that makes a connection process input once more.
func startRepeater(t testing.TB, s *frontend.Server, input []byte) func() {
	next, stop := iter.Pull(func(yield func(struct{}) bool) {
		newConn(s, &repeatingConn{input: input, yield: yield}).serve()
	})
	t.Cleanup(stop)
	next()
	return func() { next() }
}
