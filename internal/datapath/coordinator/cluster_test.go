package coordinator_test

import (
	"errors"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
	"unkai/internal/tools/lincheck"
)

// cluster is four coordinators with their replicas, on a network that delays and loses messages.
// Initially three of the replicas store all keys.
type cluster struct {
	*nodetest.Cluster
	engines    []*fakeEngine
	calls      atomic.Int64
	prepares   atomic.Int64
	valueBytes atomic.Int64 // Sent between nodes

	reportedFull    [clusterSize]atomic.Bool
	reportedStalled [clusterSize]atomic.Bool

	mu            sync.Mutex
	rng           *rand.Rand
	loss          float64
	cut           [clusterSize][clusterSize]bool
	extraDelay    [clusterSize]time.Duration // Of the requests to each node
	syncDelay     time.Duration              // Of the responses that are not rejections
	dropResponses bool
	// noTimeouts keeps all delays below callTimeout.
	noTimeouts bool
}

const clusterSize = 4

const callTimeout = 200 * time.Millisecond

func newCluster(t *testing.T, seed uint64, loss float64) *cluster {
	t.Helper()
	return newClusterOf(t, seed, loss, 3)
}

// flushAll installs a flush_all epoch on all nodes.
func (c *cluster) flushAll(t *testing.T) {
	t.Helper()
	c.SetTopology(t, c.Nodes[0].KnownTopology().Flush())
}

// newClusterOf returns a cluster in which the first nodes store the data.
func newClusterOf(t *testing.T, seed uint64, loss float64, attached int) *cluster {
	t.Helper()
	c := &cluster{rng: rand.New(rand.NewPCG(seed, 99)), loss: loss, engines: newFakeEngines(clusterSize)}
	top := topologytest.New(topologytest.Shape{Nodes: clusterSize, Attached: attached})
	c.Cluster = nodetest.NewReplicas(top, c.engines)
	for i, n := range c.Nodes {
		rng := rand.New(rand.NewPCG(seed, uint64(i)))
		var mu sync.Mutex
		n.Coordinator = n.NewCoordinator(coordinator.Config{
			Remote: func(to kv.NodeID) coordinator.Replica { return &remote{c, i, int(to) - 1} },
			Peers: peertest.Peers(clusterSize, func(id kv.NodeID) nodestate.Peer {
				state := peertest.StateIf(c.reportedStalled[id-1].Load(), nodestate.Stalled)
				return nodestate.Peer{State: state, Full: c.reportedFull[id-1].Load()}
			}),
			Rand: func() uint64 {
				mu.Lock()
				defer mu.Unlock()
				return rng.Uint64()
			},
		})
		n.Local.EnableVolatilePromises(0, n.Coordinator.IsReserved)
	}
	return c
}

func newFakeEngines(count int) (engines []*fakeEngine) {
	for range count {
		engines = append(engines, newFakeEngine())
	}
	return engines
}

// remote is a replica behind the network.
type remote struct {
	c        *cluster
	from, to int
}

func (r *remote) Read(c *replica.Call) bool { return r.sendCall(c, (*replica.Local).Read) }
func (r *remote) Prepare(c *replica.Call) bool {
	r.c.prepares.Add(1)
	return r.sendCall(c, (*replica.Local).Prepare)
}
func (r *remote) Accept(c *replica.Call) bool { return r.sendCall(c, (*replica.Local).Accept) }

var errLost = errors.New("no response")

// sendCall delivers a copy of the call to the replica and returns the response. If either is lost,
// the call times out.
func (r *remote) sendCall(call *replica.Call, do func(*replica.Local, *replica.Call) bool) bool {
	r.c.calls.Add(1)
	r.c.mu.Lock()
	requestDelay, responseDelay := r.c.randomDelay()+r.c.extraDelay[r.to], r.c.randomDelay()
	requestLost, responseLost := r.c.rng.Float64() < r.c.loss, r.c.rng.Float64() < r.c.loss || r.c.dropResponses
	duplicate := r.c.rng.Float64() < r.c.loss
	duplicateDelay := time.Duration(r.c.rng.IntN(400)) * time.Millisecond
	cut := r.c.cut[r.from][r.to]
	r.c.mu.Unlock()
	req := cloneCall(call)
	responses := make(chan *replica.Call, 2)
	arrive := func(after time.Duration, q *replica.Call) {
		time.Sleep(after)
		done := make(callDone, 1)
		q.Done = done
		sent := len(q.Item.Value) + len(q.Patch)
		if !do(r.c.Nodes[r.to].Local, q) {
			<-done
		}
		r.c.valueBytes.Add(int64(sent + len(q.Found.Record.Item.Value)))
		if q.Status == replica.OK {
			time.Sleep(r.c.syncDelay)
		}
		responses <- q
	}
	if !cut && !requestLost {
		go arrive(requestDelay, req)
	}
	if !cut && duplicate { // The duplicate may arrive long after the call has ended
		go arrive(duplicateDelay, cloneCall(call))
	}
	go func() {
		select {
		case a := <-responses:
			if !responseLost {
				time.Sleep(responseDelay)
				copyResponse(call, a)
				call.Done.OnCallDone(call)
				return
			}
			time.Sleep(callTimeout)
		case <-time.After(callTimeout):
		}
		call.Status, call.Err = replica.Unknown, errLost
		call.Done.OnCallDone(call)
	}()
	return false
}

func cloneCall(call *replica.Call) *replica.Call {
	q := &replica.Call{
		Epoch: call.Epoch, Bucket: call.Bucket, Hash: call.Hash, Key: append([]byte(nil), call.Key...), Access: call.Access,
		NoValue: call.NoValue, Ballot: call.Ballot, NextBallot: call.NextBallot, Item: call.Item, Fetched: call.Fetched, Accessed: call.Accessed,
		Reserved: call.Reserved, ValueOf: call.ValueOf, IsNewKey: call.IsNewKey,
	}
	q.Item.Value = append([]byte(nil), call.Item.Value...)
	if len(call.Patch) > 0 { // As in a message
		q.Item.Value, q.Patch = nil, slices.Clone(call.Patch)
	}
	return q
}

type callDone chan struct{}

func (t callDone) OnCallDone(*replica.Call) { t <- struct{}{} }

func (c *cluster) randomDelay() time.Duration {
	if c.rng.IntN(20) == 0 {
		if c.noTimeouts {
			return time.Duration(c.rng.IntN(30)) * time.Millisecond
		}
		return time.Duration(c.rng.IntN(300)) * time.Millisecond
	}
	return time.Duration(c.rng.IntN(2000)) * time.Microsecond
}

func runOps(c *coordinator.Coordinator, ops ...kv.Op) []kv.Result {
	b := kv.Batch{Ops: ops}
	b.Run(c.Do)
	return b.Results
}

// keyOfFirstNode returns a key that node 1 coordinates.
func (c *cluster) keyOfFirstNode() string {
	top := c.Nodes[0].KnownTopology()
	for i := 0; ; i++ {
		key := "k" + strconv.Itoa(i)
		if sp := top.Space(); top.Route(sp.Bucket(sp.Hash([]byte(key)))).Members[0] == 1 {
			return key
		}
	}
}

// With a stable coordinator, every operation takes one round trip. A write makes one call to each
// other replica and skips phase 1. A read makes one call.
func TestOneRoundTrip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		node := c.Nodes[0].Coordinator
		for name, op := range map[string]kv.Op{"set": set("k", "v"), "incr": incr("n"), "append": {Kind: kv.Append, Key: []byte("a"), Value: []byte("x"), Vivify: true}} {
			runOps(node, op) // The first write may need phase 1
			time.Sleep(time.Second)
			calls, prepares := c.calls.Load(), c.prepares.Load()
			for range 10 {
				if res := runOps(node, op); res[0].Status != kv.OK {
					t.Fatalf("%s: %v", name, res[0])
				}
				time.Sleep(time.Second) // stragglers arrive
			}
			if n, p := c.calls.Load()-calls, c.prepares.Load()-prepares; n != 20 || p != 0 {
				t.Errorf("10 times %s took %d calls and %d prepares, want 20 and 0", name, n, p)
			}
		}
		calls := c.calls.Load()
		for range 10 {
			if res := runOps(node, get("k")); formatResult(res[0]) != "ok v" {
				t.Fatal(formatResult(res[0]))
			}
			time.Sleep(time.Second)
		}
		if n := c.calls.Load() - calls - node.Stats().Hedged; n != 10 {
			t.Errorf("10 reads took %d calls, want 10", n)
		}
		res := runOps(c.Nodes[1].Coordinator, get("n"), get("absent"))
		if formatResult(res[0]) != "ok 11" || formatResult(res[1]) != "miss" {
			t.Errorf("another coordinator: %s, %s", formatResult(res[0]), formatResult(res[1]))
		}
	})
}

// A value proposed before a flush must not reappear when a later round finds it.
func TestFlushRemovesInDoubtWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		if res := runOps(c.Nodes[0].Coordinator, set(key, "old")); res[0].Status != kv.OK {
			t.Fatal(res[0])
		}
		time.Sleep(time.Second)
		c.cut[0][1], c.cut[0][2] = true, true
		appended := make(chan kv.Result)
		go func() {
			appended <- runOps(c.Nodes[0].Coordinator, kv.Op{
				Kind: kv.Append, Key: []byte(key), Value: []byte("+x"),
			})[0]
		}()
		time.Sleep(callTimeout / 2) // Only the local replica has accepted the append
		c.flushAll(t)
		c.mu.Lock()
		c.cut[0][1] = false
		c.mu.Unlock()
		t.Log((<-appended).Status)
		if res := runOps(c.Nodes[0].Coordinator, get(key)); formatResult(res[0]) != "miss" {
			t.Errorf("after the flush: %s", formatResult(res[0]))
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

// Whether or not the set was chosen, its key is absent after the flush, as after an eviction.
func TestFlushOfCacheLeavesNoSetInDoubt(t *testing.T) {
	for _, test := range []struct {
		isCache    bool
		followsGet bool // In the same round
		want       kv.Status
	}{{false, false, kv.InDoubt}, {true, false, kv.OK}, {true, true, kv.OK}} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 1, 0)
			key := c.keyOfFirstNode()
			next := c.Nodes[0].KnownTopology().Flush()
			settings := topology.NamespaceSettings{Evict: test.isCache, MaxBytes: 1 << 30}
			next.Namespaces = []topology.Namespace{{Prefix: []byte(key), R: 2, W: 2, NamespaceSettings: settings}}
			if err := next.Seal(); err != nil {
				t.Fatal(err)
			}
			runOps(c.Nodes[0].Coordinator, set(key, "old"))
			time.Sleep(time.Second)
			start := func(op kv.Op) chan kv.Result {
				done := make(chan kv.Result, 1)
				go func() { done <- runOps(c.Nodes[0].Coordinator, op)[0] }()
				synctest.Wait()
				return done
			}
			earlier := start(set(key, "old")) // The next operations queue behind it
			var read chan kv.Result
			if test.followsGet {
				read = start(get(key))
			}
			stored := start(set(key, "new"))
			c.mu.Lock()
			c.dropResponses = true // The earlier set has already sent its requests
			c.mu.Unlock()
			<-earlier
			time.Sleep(callTimeout / 2)
			for i := range c.Nodes {
				c.Nodes[i].OwnTopology.Store(&next)
			}
			c.mu.Lock()
			c.dropResponses = false
			c.mu.Unlock()
			if res := <-stored; res.Status != test.want {
				t.Errorf("%+v: got %s", test, formatResult(res))
			}
			if test.followsGet && formatResult(<-read) != "miss" {
				t.Error("the get before the set did not miss")
			}
			if res := runOps(c.Nodes[0].Coordinator, get(key)); formatResult(res[0]) != "miss" {
				t.Errorf("after the flush: %s", formatResult(res[0]))
			}
			time.Sleep(10 * time.Second) // Let delayed messages arrive
		})
	}
}

// A write that another client has read took effect, even if its responses were lost and a flush has
// since removed it.
func TestFlushDoesNotFailObservedWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := c.keyOfFirstNode()
		if res := runOps(c.Nodes[0].Coordinator, set(key, "old")); res[0].Status != kv.OK {
			t.Fatal(res[0])
		}
		time.Sleep(time.Second)
		c.dropResponses = true
		appended := make(chan kv.Result)
		go func() {
			appended <- runOps(c.Nodes[0].Coordinator, kv.Op{
				Kind: kv.Append, Key: []byte(key), Value: []byte("+x"),
			})[0]
		}()
		time.Sleep(callTimeout / 2)
		c.mu.Lock()
		c.dropResponses = false
		c.mu.Unlock()
		if res := runOps(c.Nodes[1].Coordinator, get(key)); formatResult(res[0]) != "ok old+x" {
			t.Fatalf("another coordinator: %s", formatResult(res[0]))
		}
		c.flushAll(t)
		if res := <-appended; res.Status != kv.InDoubt && res.Status != kv.OK {
			t.Errorf("got %s for an applied write, want OK or in doubt", formatResult(res))
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

// Result.Flushed is set until a new item replaces the flushed one.
func TestMissReportsFlushedItem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		runOps(c.Nodes[0].Coordinator, set("a", "old"), set("b", "old"))
		c.flushAll(t)
		vivify := get("b")
		vivify.Vivify = true
		res := runOps(c.Nodes[0].Coordinator, get("a"), get("none"), vivify)
		if !res[0].Flushed || res[0].Status != kv.Miss || res[1].Flushed || !res[2].Flushed || !res[2].Created {
			t.Errorf("after the flush: %+v", res)
		}
		if res := runOps(c.Nodes[0].Coordinator, get("b")); res[0].Flushed {
			t.Errorf("the new item: %+v", res[0])
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

// A coordinator that does not know of a flush proposes a value, and only its own replica accepts
// it. The others have already seen the flush, so the set is ordered after it.
func TestSetInStaleEpochSurvivesFlush(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		top, key := c.Nodes[0].KnownTopology(), c.keyOfFirstNode()
		runOps(c.Nodes[0].Coordinator, set(key, "old"))
		time.Sleep(time.Second)
		next := top.Flush()
		if err := next.Seal(); err != nil {
			t.Fatal(err)
		}
		c.Nodes[1].OwnTopology.Store(&next)
		c.Nodes[2].OwnTopology.Store(&next)
		stored := make(chan kv.Result)
		go func() { stored <- runOps(c.Nodes[0].Coordinator, set(key, "new"))[0] }()
		time.Sleep(20 * time.Millisecond)
		c.Nodes[0].OwnTopology.Store(&next)
		if res := <-stored; res.Status != kv.OK {
			t.Errorf("got %v, want OK", res)
		}
		for i, n := range c.Nodes[:3] {
			if res := runOps(n.Coordinator, get(key)); formatResult(res[0]) != "ok new" {
				t.Errorf("at node %d afterwards: %s", i+1, formatResult(res[0]))
			}
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

// A replica that was partitioned during a migration holds an unchosen proposal with a high ballot.
// A value chosen in a later epoch must win over it.
func TestProposalFromEarlierEpochIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		top := c.Nodes[0].KnownTopology()
		hash := top.Space().Hash([]byte("k"))
		b := kv.MakeBallot(1<<40, 3)
		w := &store.Write{Hash: hash, Bucket: top.Space().Bucket(hash), Key: []byte("k"), Callback: make(writeDone, 1)}
		w.Record = store.Record{Ballot: b, Promise: b.Heir(), Epoch: 1, Tombstone: true}
		c.engines[2].Write(w)
		if w.Err != nil {
			t.Fatal(w.Err)
		}
		c.cut[0][2], c.cut[1][2] = true, true
		if res := runOps(c.Nodes[0].Coordinator, set("k", "v")); res[0].Status != kv.OK {
			t.Fatal(res[0])
		}
		c.cut[0][2], c.cut[1][2] = false, false
		for i := range 3 {
			for _, op := range []kv.Op{get("k"), {Kind: kv.Get, Key: []byte("k"), Retouch: true}} {
				if res := runOps(c.Nodes[i].Coordinator, op); formatResult(res[0]) != "ok v" {
					t.Errorf("node %d: %s", i, formatResult(res[0]))
				}
			}
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

type writeDone chan struct{}

func (d writeDone) WriteDone(*store.Write) { d <- struct{}{} }

// A coordinator must not reuse a chosen ballot that its own replica rejected, for example for lack
// of space.
func TestBallotIsNotReusedAfterLocalFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		key := "k"
		top := c.Nodes[0].KnownTopology()
		sp := top.Space()
		first := int(top.Route(sp.Bucket(sp.Hash([]byte(key)))).Members[0]) - 1
		node := c.Nodes[first].Coordinator
		c.engines[first].markFull()
		one := runOps(node, set(key, "one"))[0]
		time.Sleep(time.Second)
		two := runOps(node, set(key, "two"))[0]
		time.Sleep(time.Second)
		if one.Status != kv.OK || two.Status != kv.OK {
			t.Fatalf("one %v, two %v", one, two)
		}
		if one.Item.CAS == two.Item.CAS {
			t.Errorf("one cas unique %d for two values", one.Item.CAS)
		}
		for i, e := range c.engines {
			if i == first || i == clusterSize-1 {
				continue
			}
			if got := string(e.records[key].Item.Value); got != "two" {
				t.Errorf("node %d holds %q after set two was acknowledged", i+1, got)
			}
		}
	})
}

// With two replicas, one is a prepare quorum. It cannot show that a key is absent, because it may
// have missed a topology change and later writes.
func TestOneOfTwoReplicasCannotReportMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newClusterOf(t, 1, 0, 2)
		c.cut[1][0] = true
		for _, op := range []kv.Op{{Kind: kv.Touch, Key: []byte("k")}, {Kind: kv.Delete, Key: []byte("k")}, get("k")} {
			res := runOps(c.Nodes[1].Coordinator, op)
			if res[0].Status != kv.Failed && res[0].Status != kv.InDoubt {
				t.Errorf("%v: %v", op.Kind, res[0])
			}
		}
		time.Sleep(10 * time.Second) // Let delayed messages arrive
	})
}

// Other replicas may have promised a far higher ballot than the local one, because a coordinator's
// counter jumps ahead when it restarts.
func TestCoordinatorCatchesUpWithHigherBallots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 1, 0)
		top := c.Nodes[0].KnownTopology()
		hash := top.Space().Hash([]byte("k"))
		bucket := top.Space().Bucket(hash)
		for _, i := range []int{1, 2} {
			done := make(callDone, 1)
			q := &replica.Call{
				Epoch: top.Route(bucket).Epoch, Bucket: bucket, Hash: hash, Key: []byte("k"),
				Ballot: kv.MakeBallot(1<<40, 2), Done: done,
			}
			if !c.Nodes[i].Local.Prepare(q) {
				<-done
			}
			if q.Status != replica.OK {
				t.Fatal(q.Status, q.Err)
			}
		}
		for _, op := range []kv.Op{incr("k"), get("k"), {Kind: kv.Append, Key: []byte("k"), Value: []byte("1"), Vivify: true}} {
			res := runOps(c.Nodes[0].Coordinator, op)
			if res[0].Status == kv.Failed || res[0].Status == kv.InDoubt {
				t.Errorf("%v: %v", op.Kind, res[0])
			}
		}
		time.Sleep(time.Second) // stragglers arrive
	})
}

// Concurrent operations on a few keys through several coordinators must be linearizable on a
// network that delays, loses and duplicates messages.
func TestClusterIsLinearizable(t *testing.T) {
	for i := range uint64(4) {
		s := firstSeed() + i
		t.Run(strconv.FormatUint(s, 10), func(t *testing.T) {
			var history lincheck.History
			synctest.Test(t, func(t *testing.T) { runRandomWorkload(t, s, &history, func(*cluster) {}) })
			if v := history.Check(10 * time.Minute); !v.Linearizable {
				path := filepath.Join(os.TempDir(), "unkai-cluster-"+strconv.FormatUint(s, 10)+".html")
				f, err := os.Create(path)
				if err == nil {
					err = errors.Join(v.WriteHTML(f), f.Close())
				}
				t.Errorf("%d operations are not linearizable (undecided: %v); see %s (%v)", history.Len(), v.TimedOut, path, err)
			}
		})
	}
}

// runRandomWorkload runs random operations during partitions and a migration. It calls fault at
// each partition change.
func runRandomWorkload(t *testing.T, s uint64, history *lincheck.History, fault func(*cluster)) {
	c := newCluster(t, s, 0.02)
	c.setNamespaceW(t, "k3", 3)
	stop, partitionerDone := make(chan struct{}), make(chan struct{})
	go func() { // Create and heal partitions
		defer close(partitionerDone)
		r := rand.New(rand.NewPCG(s, 7))
		for {
			select {
			case <-stop:
				return
			case <-time.After(time.Duration(200+r.IntN(800)) * time.Millisecond):
			}
			fault(c)
			c.mu.Lock()
			c.cut = [clusterSize][clusterSize]bool{}
			if r.IntN(2) == 0 {
				isolated := r.IntN(clusterSize)
				for other := range clusterSize {
					c.cut[isolated][other], c.cut[other][isolated] = other != isolated, other != isolated && r.IntN(4) > 0
				}
			}
			c.mu.Unlock()
		}
	}()
	var failed, inDoubt, completed atomic.Int64
	var wg sync.WaitGroup
	for client := range 6 {
		wg.Go(func() {
			r := rand.New(rand.NewPCG(s, uint64(client)+1))
			seen := map[string]uint64{}
			for range 100 {
				// Usually use the same coordinator for a key, as a router does.
				op := randomOp(r, seen)
				node := int(op.Key[1]-'0') % clusterSize
				if r.IntN(5) == 0 {
					node = r.IntN(clusterSize)
				}
				end := history.StartOp(client, op)
				res := runOps(c.Nodes[node].Coordinator, op)[0]
				switch res.Status {
				case kv.Failed:
					failed.Add(1)
				case kv.InDoubt:
					inDoubt.Add(1)
				default:
					completed.Add(1)
				}
				if res.Status == kv.OK && res.Item.CAS != 0 {
					seen[string(op.Key)] = res.Item.CAS
				}
				end(res)
			}
		})
	}
	migrated := make(chan struct{})
	go func() {
		defer close(migrated)
		c.migrateBuckets(t, rand.New(rand.NewPCG(s, 8)))
	}()
	wg.Wait()
	<-migrated
	close(stop)
	<-partitionerDone
	time.Sleep(10 * time.Second) // Let delayed messages arrive
	t.Logf("%d completed, %d failed, %d in doubt", completed.Load(), failed.Load(), inDoubt.Load())
	if completed.Load() < 200 {
		t.Errorf("only %d of 600 operations completed", completed.Load())
	}
}

// migrateBuckets attaches the fourth node and migrates its buckets. Each node learns of each step
// at a different time.
func (c *cluster) migrateBuckets(t *testing.T, r *rand.Rand) {
	pause := func(ms int) { time.Sleep(time.Duration(r.IntN(ms)) * time.Millisecond) }
	current := c.Nodes[0].KnownTopology()
	step := func(next topology.Topology, err error) {
		if err == nil {
			err = next.Seal()
		}
		if err != nil {
			t.Error(err)
			return
		}
		current = &next
		for _, i := range r.Perm(clusterSize) {
			c.Nodes[i].OwnTopology.Store(current)
			pause(300)
		}
	}
	all := make([]kv.Bucket, current.Buckets)
	for b := range all {
		all[b] = kv.Bucket(b)
	}
	pause(2000)
	step(current.Attach(clusterSize))
	// Two of the three current replicas copy their keys.
	for _, i := range r.Perm(3)[:2] {
		for failed := true; failed; {
			c.Nodes[i].Local.WaitForInFlight()
			var keys [][]byte
			if err := c.Nodes[i].Local.ScanBucket(0, func(e *store.Entry) bool {
				keys = append(keys, append([]byte(nil), e.Key...))
				return true
			}); err != nil {
				t.Error(err)
			}
			failed = c.Nodes[i].Coordinator.EnsureReplicated(keys) != nil
			pause(50)
		}
	}
	step(current.AdvanceMigrations(all, nil, 1<<16, nil), nil)
	pause(500)
	step(current.AdvanceMigrations(nil, all, 1<<16, nil), nil)
}
