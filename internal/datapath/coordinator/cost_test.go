package coordinator_test

import (
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/store/memory"
	"unkai/internal/test/testenv"
)

// countingNetwork delivers calls synchronously, and counts them and their bytes in both directions.
type countingNetwork struct {
	peer.Network
	servers      map[kv.NodeID]*replica.Server
	request      peer.Request
	call         *peer.Call
	calls, bytes int
}

func (*countingNetwork) RoundTrip(kv.NodeID) time.Duration { return 0 }

func (*countingNetwork) MinRoundTrip(kv.NodeID) time.Duration { return 0 }

func (n *countingNetwork) Call(to kv.NodeID, c *peer.Call) {
	n.call, n.request = c, *peer.NewRequest(1, c.Kind, c.Body, n)
	n.servers[to].Serve(&n.request)
}

func (n *countingNetwork) SendResponse(req *peer.Request, reply []byte, _ bool) {
	n.calls++
	n.bytes += len(req.Body) + len(reply)
	n.call.Reply = append(n.call.Reply[:0], reply...)
	n.call.Done.CallDone(n.call)
}

// operationCost is the cost of one operation on three replicas.
type operationCost struct{ peerCalls, peerBytes, storeWrites, allocations int }

func TestCostPerOperation(t *testing.T) {
	testenv.SkipAllocsUnderRace(t)
	layout := newCluster(t, 1, 0)
	top, key := layout.Nodes[0].KnownTopology, layout.keyOfFirstNode()
	network := &countingNetwork{servers: map[kv.NodeID]*replica.Server{}}
	for id := kv.NodeID(1); id <= 3; id++ {
		e, err := memory.Open(memory.Config{Buckets: top().Buckets})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = e.Close() })
		network.servers[id] = &replica.Server{Replica: replica.New(e, id, viewOf(top))}
	}
	countWrites := func() (n int) {
		for _, s := range network.servers {
			n += int(s.Replica.StoreStats().Writes)
		}
		return n
	}
	remotes := &replica.Remotes{Network: network}
	c := coordinator.New(coordinator.Config{
		Self:       1,
		Local:      network.servers[1].Replica,
		Remote:     func(id kv.NodeID) coordinator.Replica { return remotes.Get(id) },
		SendReads:  remotes.SendReads,
		NewAccepts: remotes.NewAccepts,
		Topology:   viewOf(top),
		Now:        layout.Now.Load,
		MaxValue:   1 << 20,
		Timeout:    time.Minute,
	})
	for _, tc := range []struct {
		name string
		op   kv.Op
		want operationCost // Without the bytes of the key
	}{
		{"set", set(key, session), operationCost{2, 2 * (72 + len(session)), 3, 0}},
		{"get", get(key), operationCost{1, 97, 0, 0}},
		{"touch", touch(key, 0), operationCost{2, 2 * 84, 3, 0}},
		{"gat", kv.Op{Key: []byte(key), Retouch: true}, operationCost{2, 2 * 84, 3, 0}},
	} {
		const runs = 100
		b := kv.Batch{Ops: []kv.Op{tc.op}}
		writes := countWrites()
		network.calls, network.bytes = 0, 0
		allocations := testing.AllocsPerRun(runs-1, func() { // It adds one run to warm up
			b.Results, b.Values = b.Results[:0], b.Values[:0]
			b.Ops[0].Expiry += 1e9
			c.Do(&b)
		})
		got := operationCost{
			peerCalls:   network.calls / runs,
			peerBytes:   (network.bytes - network.calls*len(key)) / runs,
			storeWrites: (countWrites() - writes) / runs,
			allocations: int(allocations),
		}
		if got != tc.want || b.Results[0].Status != kv.OK {
			t.Errorf("%s: got %+v and status %d, want %+v", tc.name, got, b.Results[0].Status, tc.want)
		}
	}
}

// A replica's writes for one operation follow each other, so each adds an fsync to the latency.
func TestSequentialFsyncsPerOperation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		c.noTimeouts = true
		key := c.keyOfFirstNode()
		var cas uint64
		for _, step := range []struct {
			name string
			op   kv.Op
			want int
		}{
			{"add of a key without a record", kv.Op{Kind: kv.Add}, 1},
			{"get", kv.Op{}, 0},
			{"set", kv.Op{Kind: kv.Set}, 1},
			{"cas", kv.Op{Kind: kv.Set, Compare: true}, 1},
			{"incr", kv.Op{Kind: kv.Increment, Delta: 1}, 1},
			{"gat", kv.Op{Retouch: true, Expiry: 1e9}, 1},
			{"release of a lock", kv.Op{Kind: kv.Delete, Compare: true}, 1},
			{"add over a tombstone", kv.Op{Kind: kv.Add}, 1},
		} {
			step.op.Key, step.op.Value, step.op.CAS = []byte(key), []byte("1"), cas
			before := c.engines[1].writes
			cas = c.mustRun(t, 0, step.op)[0].Item.CAS
			if got := c.engines[1].writes - before; got != step.want {
				t.Errorf("%s: got %d fsyncs, want %d", step.name, got, step.want)
			}
		}
	})
}
