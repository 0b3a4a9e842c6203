package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/base/account"
	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

// callRecorder is a network that remembers whether its last call may extend its timeout.
type callRecorder struct {
	*peertest.Network
	extendsTimeout bool
}

func (n *callRecorder) Call(to kv.NodeID, c *peer.Call) {
	n.extendsTimeout = c.Peers != nil
	n.Network.Call(to, c)
}

// A write is in doubt only if the other node may have run it. A Paxos phase waits longer for a busy node.
func TestRemoteCallsReportNetworkErrors(t *testing.T) {
	for _, netErr := range []error{peer.ErrUnreachable, peer.ErrConnLost} {
		forEachOperation(t, netErr.Error(), func(f *fixture, op *operation) {
			if op.run != nil {
				return
			}
			network := &callRecorder{Network: peertest.New(peertest.Node{Err: netErr}, 1)}
			remotes := &Remotes{Network: network, Peers: func() *nodestate.View { return nil }}
			c, want := op.call(f), Unknown
			if op.isRead() || errors.Is(netErr, peer.ErrUnreachable) {
				want = Failed
			}
			f.expect(c, op.send(remotes.Get(1), c), want, netErr)
			if network.extendsTimeout != (op.key == "s" && !op.isRead()) {
				f.t.Errorf("the call may extend its timeout: %t", network.extendsTimeout)
			}
		})
	}
}

// readMany sends calls in one message, and reports whether each has completed.
func (f *fixture) readMany(server *Server, budget int, calls ...*Call) bool {
	f.completed.Store(0)
	connect(server).ReadMany(calls, budget)
	return int(f.completed.Load()) == len(calls)
}

// The server reports each read, and each sender that has a newer topology.
func TestServerCallsItsHooks(t *testing.T) {
	for _, method := range []string{"read", "read many", "accept"} {
		for epoch := baseEpoch - 1; epoch <= baseEpoch+1; epoch++ {
			for _, hasHooks := range []bool{false, true} {
				f := newFixture(t)
				server, got := &Server{Replica: f.Local}, ""
				if hasHooks {
					server.OnRead = func() { got += "read," }
					server.OnNewerTopology = func(from kv.NodeID) { got += fmt.Sprint(from == peertest.Caller) }
				}
				c := f.acceptCall("s", 5, "new")
				c.Epoch = epoch
				send := map[string]func(*Call) bool{
					"read": connect(server).Read, "accept": connect(server).Accept,
					"read many": func(c *Call) bool { return f.readMany(server, 100, c) },
				}[method]
				status, want := Fenced, ""
				if epoch == baseEpoch {
					status = OK
				}
				if hasHooks && method != "accept" {
					want = "read,"
				}
				if hasHooks && epoch > baseEpoch {
					want += "true"
				}
				f.expect(c, send(c), status, nil)
				if got != want {
					t.Errorf("%s in epoch %d: got %q, want %q", method, epoch, got, want)
				}
			}
		}
	}

	f := newFixture(t)
	f.setReplicas(2)
	server := &Server{Replica: f.Local}
	server.OnNewerTopology = func(kv.NodeID) { t.Error("the sender has the same epoch") }
	single, many := f.call("s"), f.call("s")
	f.expect(single, connect(server).Read(single), Fenced, nil)
	f.expect(many, f.readMany(server, 100, many), Fenced, nil)
}

// The records of another node's bucket go to the hint store, if there is one.
func TestServerChoosesReplicaOrHintStore(t *testing.T) {
	for _, isMember := range []bool{true, false} {
		for _, hintStore := range []string{"unsupported", "not open", "open"} {
			f, hintRecords := newFixture(t), newFakeStore()
			server := &Server{Replica: f.Local}
			if hintStore != "unsupported" {
				hints := map[string]*Hints{"open": NewHints(hintRecords, 1, f.loadView, 100)}[hintStore]
				server.Hints = func() *Hints { return hints }
			}
			status, want := OK, oldState
			if !isMember {
				f.setReplicas(2)
			}
			if !isMember && hintStore != "open" {
				status, want = Fenced, "@0"
			}
			merge, fetch := f.mergeCall("e", causalWrite(1, 5, "old"), causal.MergeWrite), f.call("e")
			fetch.Causal = new(CausalArgs)
			f.expect(merge, connect(server).Merge(merge), status, nil)
			f.expect(fetch, connect(server).Fetch(fetch), status, nil)
			if got := describe(&fetch.Found.Record); got != want || (len(f.store.records) == 1) != isMember {
				t.Errorf("member: %t, hint store %s: fetched %q; stored %v", isMember, hintStore, got, f.store.records)
			}
		}
	}
}

// A reused call must not make a strong read return an always-writable record. A fetch ignores a strong record.
func TestServerKeepsModesApart(t *testing.T) {
	f := newFixture(t)
	f.seed("leftover", encode(causalWrite(1, 5, "old")))
	f.seed("e", strongRecord(5, "old"))
	remote := connect(&Server{Replica: f.Local})
	fetch, read := f.call("e"), f.call("leftover")
	fetch.Causal = new(CausalArgs)
	f.expect(fetch, remote.Fetch(fetch), OK, nil)
	f.expect(read, remote.Read(read), OK, nil)
	if fetch.Found.Record.Ballot != 0 || read.Found.Record.Ballot != 0 {
		t.Errorf("fetched %+v and read %+v", fetch.Found, read.Found)
	}
}

// The server serves the reads of a message up to the first invalid one.
func TestServerRejectsInvalidReads(t *testing.T) {
	f := newFixture(t)
	server := &Server{Replica: f.Local}
	for _, spoil := range map[string]func(*Call){
		"bucket": func(c *Call) { c.Bucket = numBuckets },
		"key":    func(c *Call) { c.Key = nil },
	} {
		valid, invalid := f.call("s"), f.call("s")
		spoil(invalid)
		isDone := f.readMany(server, 100, valid, invalid)
		f.expect(valid, isDone, OK, nil)
		f.expect(invalid, isDone, Failed, wire.ErrMalformed)
		f.expect(invalid, connect(server).Read(invalid), Failed, wire.ErrMalformed)
	}

	const typeOfFirstRead = 1 + 4 + 2
	fetchInstead := func(req *peer.Request) {
		req.Body[typeOfFirstRead] = byte(msgFetch)
		server.Serve(req)
	}
	c := f.call("s")
	(&Remotes{Network: peertest.New(peertest.Node{Serve: fetchInstead}, 1)}).Get(1).ReadMany([]*Call{c}, 100)
	f.expect(c, true, Failed, wire.ErrMalformed)

	f.StopBackgroundReads() // A long message is then served at once
	for count, want := range map[int]Status{MaxCallsPerMessage: OK, MaxCallsPerMessage + 1: Failed} {
		if !f.readMany(server, 100, slices.Repeat([]*Call{c}, count)...) || c.Status != want {
			t.Errorf("%d reads: got status %d and %v", count, c.Status, c.Err)
		}
	}
}

// A response completes its calls up to the first invalid entry. The other calls fail.
func TestReadManyFailsCallsAfterInvalidEntry(t *testing.T) {
	entry := func(index uint16, response []byte) []byte {
		return append(wire.AppendU32(wire.AppendU16(nil, index), uint32(len(response))), response...)
	}
	ok := appendResponse(nil, msgRead, &Call{Status: OK})
	for name, invalid := range map[string][]byte{
		"index": entry(2, ok), "repeated index": entry(1, ok), "response": entry(0, ok[:5]), "length": entry(0, ok)[:9],
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			respond := func(req *peer.Request) { req.Respond(slices.Concat(entry(1, ok), invalid)) }
			calls := []*Call{f.call("s"), f.call("s")}
			(&Remotes{Network: peertest.New(peertest.Node{Serve: respond}, 1)}).Get(1).ReadMany(calls, 100)
			f.expect(calls[0], f.completed.Load() == 2, Failed, wire.ErrMalformed)
			f.expect(calls[1], true, OK, nil)
		})
	}
}

// The server responds when all records are durable. The values fit the budget in any order of completion, and a
// failed read uses none of it.
func TestReadManyKeepsBudget(t *testing.T) {
	const valueLen = tightLimit
	for _, test := range []struct {
		unsynced, budget int // The index of the unsynced record; the budget in values
		failing          int
		want             string // For each read: the value is present (v) or omitted (-), or the read failed (f)
	}{
		{-1, 2, -1, "vv-"},
		{0, 1, -1, "v--"},
		{0, 2, -1, "vv-"},
		{1, 3, -1, "vvv"},
		{-1, 2, 1, "vfv"},
	} {
		f := newFixture(t)
		f.store.delaysSync = true
		var calls []*Call
		for i := range 3 {
			r := f.put(fmt.Sprint("s", i), strongRecord(5, strings.Repeat("v", valueLen)))
			f.store.unsynced[string(r.Key)] = i == test.unsynced
			calls = append(calls, f.call(fmt.Sprint("s", i)))
		}
		if test.failing >= 0 {
			calls[test.failing].Epoch++
		}
		gatewayReads := 0
		server := &Server{Replica: f.Local, OnGatewayRead: func(*Call) { gatewayReads++ }}
		if isDone := f.readMany(server, test.budget*valueLen, calls...); isDone != (test.unsynced < 0) {
			t.Errorf("%+v: completed before the fsync: %t", test, isDone)
		}
		f.store.syncAll(nil)
		got := ""
		for _, c := range calls {
			switch {
			case c.Status != OK || c.Found.ValueLen != valueLen:
				got += "f"
			case c.IsValueOmitted():
				got += "-"
			default:
				got += "v"
			}
		}
		if got != test.want || gatewayReads != len(calls) {
			t.Errorf("%+v: got %q and %d reads", test, got, gatewayReads)
		}
	}
}

// A message whose reads may take long does not block its connection.
func TestLongReadManyRunsInBackground(t *testing.T) {
	for _, isDeviceBound := range []bool{false, true} {
		for _, count := range []int{store.PrefetchSize + 1, ShortBatchOps, ShortBatchOps + 1} {
			synctest.Test(t, func(t *testing.T) {
				f, unblock := newFixture(t), make(chan struct{})
				f.store.isDeviceBound = isDeviceBound
				f.store.before("Get", func() { <-unblock })
				c, served := f.call("s"), make(chan bool, 1)
				calls := slices.Repeat([]*Call{c}, count)
				go func() { served <- f.readMany(&Server{Replica: f.Local}, 100, calls...) }()
				synctest.Wait()
				if isFree := len(served) > 0; isFree != (isDeviceBound || count > ShortBatchOps) {
					t.Errorf("%d reads, device-bound: %t: the connection is free: %t", count, isDeviceBound, isFree)
				}
				close(unblock)
				synctest.Wait()
				f.expect(c, int(f.completed.Load()) == count, OK, nil)
			})
		}
	}
}

// The values that wait for an fsync are charged until the response. Those that the account cannot take are refused.
func TestWaitingValuesAreCharged(t *testing.T) {
	const valueLen = 100 << 10
	for name, send := range map[string]func(*Remote, *Call){
		"read":      func(r *Remote, c *Call) { r.Read(c) },
		"read many": func(r *Remote, c *Call) { r.ReadMany([]*Call{c}, valueLen) },
		"prepare":   func(r *Remote, c *Call) { r.Prepare(c) },
		"patch": func(r *Remote, c *Call) {
			stored := strongRecord(5, "")
			c.Item, c.ValueOf = kv.Item{CAS: 9}, Version{stored.Ballot, stored.Epoch}
			c.Patch = []byte("\x00\x01\x00") // It keeps one byte, and the charge is an upper bound
			r.Accept(c)
		},
	} {
		f, memory := newFixture(t), account.New(2*valueLen+100)
		f.store.delaysSync = true
		remote := connect(&Server{Replica: f.Local, Memory: memory.NewConsumer(account.Forwarded, nil)})
		var calls []*Call
		for i := range 3 {
			r := f.put(fmt.Sprint("s", i), strongRecord(5, strings.Repeat("v", valueLen)))
			f.store.unsynced[string(r.Key)] = true
			calls = append(calls, f.call(fmt.Sprint("s", i)))
			calls[i].Ballot = ballot(9)
			send(remote, calls[i])
		}
		waiting := memory.Used()
		f.store.syncAll(nil)
		if waiting < 2*valueLen || memory.Used() != 0 || calls[1].Status != OK || calls[2].Status != Failed {
			t.Errorf("%s: %d bytes waited and %d remain; statuses %v and %v", name, waiting, memory.Used(),
				calls[1].Status, calls[2].Status)
		}
	}
}
