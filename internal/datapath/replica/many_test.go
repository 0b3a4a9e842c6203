package replica_test

import (
	"bytes"
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/store"
	"unkai/internal/store/memory"
	"unkai/internal/test/peertest"
)

type callCounter struct{ done int }

func (c *callCounter) OnCallDone(*replica.Call) { c.done++ }

// newReadServer returns a server that stores a 100-byte value for each of the keys "a" to "d", and
// reads of those keys.
func newReadServer(t testing.TB) (*replica.Server, func(replica.DoneHandler) []*replica.Call) {
	return newWrappedReadServer(t, func(e store.Engine) store.Engine { return e })
}

func newWrappedReadServer(t testing.TB, wrap func(store.Engine) store.Engine) (*replica.Server, func(replica.DoneHandler) []*replica.Call) {
	top := topology.New(1, buckets, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	engine, err := memory.Open(memory.Config{Buckets: buckets})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = engine.Close() })
	local := replica.New(wrap(engine), 1, func() *topology.View { return &top.View })
	newCalls := func(done replica.DoneHandler) (calls []*replica.Call) {
		for key := range slices.Chunk([]byte("abcd"), 1) {
			hash := top.Space().Hash(key)
			bucket := top.Space().Bucket(hash)
			calls = append(calls, &replica.Call{Epoch: top.Route(bucket).Epoch, Bucket: bucket, Hash: hash, Key: key, Done: done})
		}
		return calls
	}
	for _, c := range newCalls(nil) {
		c.Ballot, c.Item = 1<<30, kv.Item{Value: bytes.Repeat(c.Key, 100), CAS: 1 << 30}
		if !local.Accept(c) || c.Status != replica.OK {
			t.Fatal(c.Status, c.Err)
		}
	}
	return &replica.Server{Replica: local}, newCalls
}

func TestReadManyOmitsValuesBeyondBudget(t *testing.T) {
	server, newCalls := newReadServer(t)
	remote := (&replica.Remotes{Network: peertest.New(peertest.Node{Serve: server.Serve}, 1)}).Get(1)
	for budget, values := range map[int]int{0: 0, 99: 0, 100: 1, 250: 2, 400: 4} {
		var counter callCounter
		calls := newCalls(&counter)
		if remote.ReadMany(calls, budget); counter.done != len(calls) {
			t.Fatalf("budget %d: %d completions", budget, counter.done)
		}
		for i, c := range calls {
			omitted := i >= values
			if c.Status != replica.OK || c.Found.ValueLen != 100 || c.Found.Record.Ballot != 1<<30 || c.IsValueOmitted() != omitted ||
				!omitted && !bytes.Equal(c.Found.Record.Item.Value, bytes.Repeat(c.Key, 100)) {
				t.Errorf("budget %d, key %s: status %d, %+v", budget, c.Key, c.Status, c.Found)
			}
		}
	}
}

func TestReadsWithoutValuesUseNoBudget(t *testing.T) {
	server, newCalls := newReadServer(t)
	remote := (&replica.Remotes{Network: peertest.New(peertest.Node{Serve: server.Serve}, 1)}).Get(1)
	for wanted := range 4 {
		calls := newCalls(new(callCounter))
		for i, c := range calls {
			c.NoValue = i != wanted
		}
		if remote.ReadMany(calls, 100); len(calls[wanted].Found.Record.Item.Value) != 100 {
			t.Errorf("read %d: got %+v", wanted, calls[wanted].Found)
		}
	}
}

// rewriter changes a request before a server handles it, or else responds itself.
type rewriter func(*peer.Request)

func (f rewriter) Serve(req *peer.Request) { f(req) }

// Whatever the request or the response holds, every call completes exactly once.
func FuzzReadMany(f *testing.F) {
	server, newCalls := newReadServer(f)
	readThrough := func(t testing.TB, handle rewriter) {
		var counter callCounter
		calls := newCalls(&counter)
		(&replica.Remotes{Network: peertest.New(peertest.Node{Serve: handle.Serve}, 1)}).Get(1).ReadMany(calls, 250)
		if counter.done != len(calls) || slices.ContainsFunc(calls, func(c *replica.Call) bool { return c.Status == replica.Pending }) {
			t.Errorf("%d completions of %d calls", counter.done, len(calls))
		}
	}
	var msgType byte
	readThrough(f, func(req *peer.Request) {
		msgType = req.Body[0]
		valid := &peer.Call{Kind: req.Kind, Body: req.Body, Done: ignoreResponse{}}
		peertest.New(peertest.Node{Serve: server.Serve}, 1).Call(1, valid)
		for _, seed := range [][]byte{req.Body[1:], valid.Reply} {
			f.Add(bytes.Clone(seed))
			f.Add(bytes.Clone(seed[:len(seed)/2]))
			f.Add(bytes.Repeat(seed, 2))
		}
		server.Serve(req)
	})
	f.Fuzz(func(t *testing.T, message []byte) {
		readThrough(t, func(req *peer.Request) { req.Respond(message) })
		readThrough(t, func(req *peer.Request) {
			req.Body = append([]byte{msgType}, message...)
			server.Serve(req)
		})
	})
}

type ignoreResponse struct{}

func (ignoreResponse) CallDone(*peer.Call) {}
