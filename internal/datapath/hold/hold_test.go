package hold

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/distance"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

// cluster has three replicas of every key. Its owner and its reader are gateways with separate networks.
type cluster struct {
	whole         *topology.Topology
	top           *topology.View
	tables        map[kv.NodeID]*Table
	owner, reader *Client
	ownerLinks    *peertest.Network
	readerLinks   *peertest.Network
}

func newCluster(t *testing.T) *cluster {
	const buckets = 16
	top := topology.New(42, buckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	var err error
	for id := kv.NodeID(2); id <= 3 && err == nil; id++ {
		top, err = top.Join(topology.Node{ID: id, Weight: 1})
	}
	if err == nil {
		top, err = top.Attach(2, 3)
	}
	var all []kv.Bucket
	for b := range kv.Bucket(buckets) {
		all = append(all, b)
	}
	for range buckets {
		top = top.AdvanceMigrations(all, nil, buckets, func(kv.Bucket) int64 { return 0 })
		top = top.AdvanceMigrations(nil, all, buckets, nil)
	}
	if err = errors.Join(err, top.Seal()); err != nil {
		t.Fatal(err)
	}
	c := &cluster{whole: &top, top: &top.View, tables: map[kv.NodeID]*Table{}}
	view := func() *topology.View { return c.top }
	newClient := func(self kv.NodeID) (*Client, *peertest.Network) {
		network := peertest.New(peertest.Node{}, 1, 2, 3)
		for id, node := range network.Nodes {
			node.Serve = func(req *peer.Request) { c.tables[id].Serve(req) }
			c.tables[id] = NewTable(view)
		}
		return NewClient(Config{Self: self, Network: network, Topology: view, Timeout: 2 * time.Second}), network
	}
	c.owner, c.ownerLinks = newClient(98)
	c.reader, c.readerLinks = newClient(99)
	return c
}

func (c *cluster) locate(names ...string) (keys []Key) {
	for _, name := range names {
		keys = append(keys, Locate(c.top, []byte(name), new(kv.Placement)))
	}
	return keys
}

func (c *cluster) place(t *testing.T, names ...string) *Hold {
	h, held := c.owner.Place(c.top, c.locate(names...))
	if held != len(names) {
		t.Errorf("%d of %d keys are held", held, len(names))
	}
	return h
}

// expectWait checks how long a reader of a key waits.
func (c *cluster) expectWait(t *testing.T, name string, want time.Duration) {
	t.Helper()
	start := time.Now()
	c.reader.Await(c.top, c.locate(name), func(int) { t.Error("the wait has failed") })
	if got := time.Since(start); got != want {
		t.Errorf("the reader of %s waited for %v, want %v", name, got, want)
	}
}

// cutOff makes all further calls on a network fail, as if its process were dead.
func cutOff(network *peertest.Network, ids ...kv.NodeID) {
	for _, id := range ids {
		network.Change(id, func(n *peertest.Node) { n.Err = peer.ErrUnreachable })
	}
}

func run(t *testing.T, test func(t *testing.T, c *cluster)) {
	synctest.Test(t, func(t *testing.T) { test(t, newCluster(t)) })
}

func TestReaderWaitsForRenewedHold(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		h := c.place(t, "a", "b")
		isIntact := make(chan bool, 1)
		time.AfterFunc(3*lease+1, func() { isIntact <- h.Release() })
		c.expectWait(t, "other", 0)
		c.expectWait(t, "b", 3*lease+1)
		if !<-isIntact {
			t.Error("the hold was broken")
		}
		for id, table := range c.tables {
			if !table.IsEmpty() {
				t.Errorf("node %v still has a hold", id)
			}
		}
	})
}

func TestLaterHoldDoesNotDelayReader(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		first, second := c.place(t, "a"), make(chan *Hold, 1)
		time.AfterFunc(time.Millisecond, func() {
			second <- c.place(t, "a")
			first.Release()
		})
		c.expectWait(t, "a", time.Millisecond)
		(<-second).Release()
	})
}

// The owner's writes are in doubt only if a reader has passed its hold.
func TestHoldOfSilentOwnerEndsWithItsLease(t *testing.T) {
	for _, hasReader := range []bool{true, false} {
		run(t, func(t *testing.T, c *cluster) {
			h := c.place(t, "a", "b")
			h.renewal.Stop()
			if hasReader {
				c.expectWait(t, "b", lease+tick)
			}
			time.Sleep(2 * lease)
			if isIntact := h.Release(); isIntact == hasReader {
				t.Errorf("with a reader: %t; intact: %t", hasReader, isIntact)
			}
		})
	}
}

func TestHoldNeedsWriteQuorum(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		cutOff(c.ownerLinks, 1)
		h := c.place(t, "a")
		cutOff(c.readerLinks, 2)
		time.AfterFunc(time.Millisecond, func() { h.Release() })
		c.expectWait(t, "a", time.Millisecond) // Node 1 alone does not end the wait
		synctest.Wait()

		cutOff(c.ownerLinks, 2)
		h, held := c.owner.Place(c.top, c.locate("a", "b"))
		if h.Release(); held != 0 {
			t.Errorf("one replica holds %d keys", held)
		}
		cutOff(c.readerLinks, 1)
		failures := 0
		c.reader.Await(c.top, c.locate("a", "b"), func(int) { failures++ })
		if failures != 2 {
			t.Errorf("%d waits have failed with one replica, want 2", failures)
		}
	})
}

func TestPlaceWaitsBrieflyForNearReplicas(t *testing.T) {
	for name, tc := range map[string]struct {
		first peertest.Node
		wait  time.Duration
	}{
		"near":    {peertest.Node{Delay: time.Millisecond}, time.Millisecond},
		"distant": {peertest.Node{Delay: tick / 2, RoundTrip: tick / 2}, 0},
		"failed":  {peertest.Node{Err: peer.ErrUnreachable}, 0},
		"overdue": {peertest.Node{Delay: tick / 2}, distance.HedgeDelay(time.Duration(0))},
	} {
		run(t, func(t *testing.T, c *cluster) {
			tc.first.Serve = c.ownerLinks.Nodes[1].Serve
			*c.ownerLinks.Nodes[1] = tc.first
			start := time.Now()
			h := c.place(t, "a", "b")
			if waited := time.Since(start); waited != tc.wait {
				t.Errorf("%s: took %v, want %v", name, waited, tc.wait)
			}
			time.Sleep(time.Millisecond)
			h.Release()
			time.Sleep(tick)
			for id, table := range c.tables {
				if !table.IsEmpty() {
					t.Errorf("%s: node %v still has the hold", name, id)
				}
			}
		})
	}
}

func TestHoldOutlivesAnyReplica(t *testing.T) {
	for id := range kv.NodeID(3) {
		run(t, func(t *testing.T, c *cluster) {
			c.ownerLinks.Nodes[3].Delay = time.Millisecond
			h := c.place(t, "a")
			cutOff(c.ownerLinks, id+1)
			time.Sleep(2 * lease)
			if !h.Release() {
				t.Errorf("the hold has failed with node %d", id+1)
			}
		})
	}
}

// A paused process handles its overdue timer before the renewals in its socket.
func TestPausedReplicaKeepsHold(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		h := c.place(t, "a")
		h.stopRenewal()
		for _, table := range c.tables {
			table.ticker.Reset(2 * lease)
		}
		isIntact := make(chan bool, 1)
		time.AfterFunc(2*lease+tick, func() { isIntact <- h.Release() })
		c.expectWait(t, "a", 2*lease+tick)
		if !<-isIntact {
			t.Error("the hold was broken")
		}
	})
}

// Two replicas are unreachable for both clients, from the start of the wait until after the release.
func TestShortOutageFailsNoRequest(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		const outage = 600 * time.Millisecond
		h, start := c.place(t, "a"), time.Now()
		for _, network := range []*peertest.Network{c.ownerLinks, c.readerLinks} {
			for _, id := range []kv.NodeID{2, 3} {
				serve := func(req *peer.Request) {
					if time.Since(start) < outage {
						req.RejectError(peer.ErrUnreachable)
					} else {
						c.tables[id].Serve(req)
					}
				}
				network.Change(id, func(n *peertest.Node) { n.Serve = serve })
			}
		}
		isIntact := make(chan bool, 1)
		time.AfterFunc(minLease, func() { isIntact <- h.Release() })
		c.expectWait(t, "a", outage)
		if !<-isIntact {
			t.Error("the hold was broken")
		}
	})
}

func TestHoldHasMaximumAge(t *testing.T) {
	for _, isLocal := range []bool{false, true} {
		run(t, func(t *testing.T, c *cluster) {
			if isLocal { // The reader needs the owner's own table
				c.owner.cfg.Self, c.owner.cfg.Table = 1, c.tables[1]
				cutOff(c.readerLinks, 2)
			}
			h, start := c.place(t, "a"), time.Now()
			c.reader.Await(c.top, c.locate("a"), func(int) { t.Error("the wait has failed") })
			if extra := time.Since(start) - c.owner.maxAge(); extra < 0 || extra > tick {
				t.Errorf("the reader waited for %v", time.Since(start))
			}
			if h.Release() {
				t.Error("the hold counts as intact")
			}
		})
	}
}

func TestLateReplicaDoesNotConfirmHold(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.ownerLinks.Nodes[3].Delay = tick / 2
		h := c.place(t, "a")
		time.Sleep(lease)
		c.tables[1].Close()
		if h.Release() {
			t.Error("the hold counts as intact")
		}
	})
}

func TestRestartedReplicaHoldsEveryKey(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.tables[1].RecordRestart()
		if c.tables[1].Lookup(7) == 0 {
			t.Error("a key has no tag")
		}
		c.expectWait(t, "a", 0) // The other two have not lost a hold
		cutOff(c.readerLinks, 2)
		c.expectWait(t, "a", minLease+tick)
		if !c.tables[1].IsEmpty() {
			t.Error("the table is not empty after the lease")
		}
	})
}

func TestPageWaitsForHoldsInItsBuckets(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		space, key := c.top.Space(), c.locate("a")[0]
		first, last := space.FirstHash(key.place.Bucket), space.LastHash(key.place.Bucket)
		for name, test := range map[string]struct {
			query kv.List
			page  kv.Page
			want  time.Duration
		}{
			"all keys":     {kv.List{}, kv.Page{Done: true}, time.Millisecond},
			"its hash":     {kv.List{First: key.hash}, kv.Page{Next: key.hash + 1}, time.Millisecond},
			"its range":    {kv.List{Only: [][2]uint64{{first, last}}}, kv.Page{Done: true}, time.Millisecond},
			"earlier page": {kv.List{}, kv.Page{Next: first}, 0},
			"later page":   {kv.List{First: last + 1}, kv.Page{Done: true}, 0},
			"other range":  {kv.List{Only: [][2]uint64{{0, first - 1}}}, kv.Page{Done: true}, 0},
		} {
			h, start := c.place(t, "a"), time.Now()
			time.AfterFunc(time.Millisecond, func() { h.Release() })
			if err := c.reader.AwaitPage(&test.query, &test.page); err != nil || time.Since(start) != test.want {
				t.Errorf("%s: waited for %v, want %v: %v", name, time.Since(start), test.want, err)
			}
			time.Sleep(2 * time.Millisecond)
		}
		cutOff(c.readerLinks, 1, 2)
		if err := c.reader.AwaitPage(&kv.List{}, &kv.Page{Done: true}); !errors.Is(err, ErrHeld) {
			t.Errorf("without a quorum: %v", err)
		}
	})
}

func TestPageWaitsOnlyForItsPrefixes(t *testing.T) {
	for name, tc := range map[string]struct {
		prefixes string
		level    int
		want     time.Duration
	}{
		"other keys":     {prefixes: "b: c:2"},
		"a held key":     {prefixes: "b: c:", want: time.Millisecond},
		"its whole name": {prefixes: "a:1", want: time.Millisecond},
		"a held group":   {prefixes: "g:other", want: time.Millisecond},
		"in an upgrade":  {prefixes: "b:", level: topology.HeldNamesLevel - 1, want: time.Millisecond},
	} {
		run(t, func(t *testing.T, c *cluster) {
			top := topologytest.AddNamespace(c.whole, "g:", 2, 2, 0)
			top.Namespace([]byte("g:")).HashTags = true
			c.top = &topologytest.Seal(*top, nil).View
			c.top.RaisedLevel = cmp.Or(tc.level, topology.HeldNamesLevel)
			h, start := c.place(t, "a:1", "c:1", string(c.top.GroupOf([]byte("g:{1}")))), time.Now()
			time.AfterFunc(time.Millisecond, func() { h.Release() })
			q := &kv.List{Prefixes: bytes.Fields([]byte(tc.prefixes))}
			if err := c.reader.AwaitPage(q, &kv.Page{Done: true}); err != nil || time.Since(start) != tc.want {
				t.Errorf("%s: waited for %v, want %v: %v", name, time.Since(start), tc.want, err)
			}
		})
	}
}

func TestPageOfAlwaysWritableKeysNeedsNoQuorum(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.top = &topologytest.AddNamespace(c.whole, "cart:", 1, 1, 0).View
		q, page := &kv.List{Prefixes: [][]byte{[]byte("cart:1")}}, &kv.Page{Done: true}
		h, start := c.place(t, "cart:1"), time.Now()
		time.AfterFunc(time.Millisecond, func() { h.Release() })
		if err := c.reader.AwaitPage(q, page); err != nil || time.Since(start) != time.Millisecond {
			t.Errorf("waited for %v: %v", time.Since(start), err)
		}
		cutOff(c.readerLinks, 1, 2)
		if err := c.reader.AwaitPage(q, page); err != nil {
			t.Errorf("without a quorum: %v", err)
		}
	})
}

// In the reader's topology, node 1 is the only replica. The hold is at the other two.
func TestOutdatedWaitRepeatsAtNewReplicas(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		old := topologytest.Seal(topology.New(42, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1}), nil)
		known := &old.View
		c.reader.cfg.Topology = func() *topology.View { return known }
		keys := []Key{Locate(known, []byte("a"), new(kv.Placement))}
		failures := 0
		c.reader.Await(known, keys, func(int) { failures++ })
		if failures != 1 {
			t.Error("the wait has succeeded without the newer topology")
		}

		c.reader.cfg.OnNewerTopology = func(kv.NodeID) { known = c.top }
		cutOff(c.ownerLinks, 1)
		h, start := c.place(t, "a"), time.Now()
		time.AfterFunc(lease/2, func() { h.Release() })
		c.reader.Await(known, keys, func(int) { t.Error("the wait has failed") })
		if waited := time.Since(start); waited != lease/2 {
			t.Errorf("the reader waited for %v, want %v", waited, lease/2)
		}
	})
}

func TestWaitFindsEveryHoldOnItsKeys(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		for i, names := range [][]string{{"a", "b", "a"}, {"b", "c"}, {"d"}} {
			h := c.place(t, names...)
			time.AfterFunc(time.Duration(i+1)*time.Millisecond, func() { h.Release() })
		}
		start := time.Now()
		c.reader.Await(c.top, c.locate("a", "b", "a"), func(int) { t.Error("the wait has failed") })
		if waited := time.Since(start); waited != 2*time.Millisecond {
			t.Errorf("the reader waited for %v", waited)
		}
		c.expectWait(t, "d", time.Millisecond)
		synctest.Wait()
		c.place(t, "e").Release()
		if table := c.tables[1]; len(table.byHash)+len(table.unindexed) > 0 {
			t.Errorf("%d hashes and %d holds remain", len(table.byHash), len(table.unindexed))
		}
	})
}

func TestMigrationWaitsForOlderHolds(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		old := *c.top
		old.Epoch = 1
		h, held := c.owner.Place(&old, c.locate("a"))
		if held != 0 || !c.tables[1].HasOlderHolds(c.top) {
			t.Errorf("an outdated owner holds %d keys, or does not delay a migration", held)
		}
		h.Release()
		defer c.place(t, "a").Release()
		if c.tables[1].HasOlderHolds(c.top) {
			t.Error("a current hold delays a migration")
		}
	})
}

func TestDrainWaitsForHolds(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		h, start := c.place(t, "a"), time.Now()
		time.AfterFunc(time.Millisecond, func() { h.Release() })
		c.tables[1].Drain(context.Background())
		if waited := time.Since(start); waited != time.Millisecond {
			t.Errorf("the drain took %v", waited)
		}
		synctest.Wait()
		defer c.place(t, "a").Release()
		if !c.tables[1].IsEmpty() {
			t.Error("a drained table has accepted a hold")
		}
	})
}

func TestTableForgetsDeadOwners(t *testing.T) {
	run(t, func(t *testing.T, c *cluster) {
		c.place(t, "a").renewal.Stop()
		time.Sleep(forgetAfter + lease + 2*tick)
		c.place(t, "b").Release()
		if !c.tables[1].IsEmpty() {
			t.Error("the hold remains")
		}
	})
}

func TestIndexTellsHoldsApart(t *testing.T) {
	const a, sameSlot = 5, 5 + numSlots
	var x index
	expect := func(hash uint64, want Tag) {
		t.Helper()
		if got := x.lookup(hash); got != want {
			t.Errorf("hash %d has the tag %d, want %d", hash, got, want)
		}
	}
	x.add(7, []uint64{a})
	expect(a, 7)
	expect(sameSlot, 0)
	x.add(several-1, []uint64{sameSlot})
	expect(a, several)
	x.remove(7, []uint64{a})
	expect(a, 0)
	expect(sameSlot, several-1)
}

func FuzzReadMessage(f *testing.F) {
	f.Add((&message{kind: msgPlace, id: 1, epoch: 2, hashes: []uint64{3, 4}}).encode())
	f.Add((&message{kind: msgAwait, hashes: []uint64{3}}).encode())
	f.Add((&message{kind: msgAwaitBuckets, hashes: []uint64{3}, prefixes: []byte("\x01a")}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := readMessage(b)
		if err != nil {
			return
		}
		overlapsAny(b, m.prefixes) // It must end on any input
		if again, err := readMessage(m.encode()); err != nil || !reflect.DeepEqual(again, m) {
			t.Errorf("%x decodes to %+v, and then to %+v: %v", b, m, again, err)
		}
	})
}
