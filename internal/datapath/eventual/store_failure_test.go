package eventual

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
	"unkai/internal/test/peertest"
)

// stalledEngine simulates a stalled disk: records are unsynced and barriers do not complete.
type stalledEngine struct {
	store.Engine
	stalled  *bool
	barriers *[]*store.Write
}

func (e stalledEngine) Get(b kv.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	f, dst, err := e.Engine.Get(b, hash, key, dst, a)
	f.Unsynced = *e.stalled
	return f, dst, err
}

func (e stalledEngine) Barrier(w *store.Write) {
	if !*e.stalled {
		e.Engine.Barrier(w)
		return
	}
	*e.barriers = append(*e.barriers, w)
}

// useStalledEngine installs a stalledEngine on the key's coordinator.
func (c *cluster) useStalledEngine(key string) (n *node, stalled *bool, barriers *[]*store.Write) {
	n, stalled, barriers = c.coordinatorOf(key, 0), new(bool), new([]*store.Write)
	n.cfg.Local = replica.New(stalledEngine{n.store, stalled, barriers}, n.id, func() *topology.View { return &c.top.View })
	return n, stalled, barriers
}

// lateEngine completes each write after five seconds.
type lateEngine struct{ store.Engine }

type lateCallback struct {
	original store.Write
	write    *store.Write
}

func (e lateEngine) Write(w *store.Write) {
	c := &lateCallback{*w, w}
	c.original.Callback = c
	e.Engine.Write(&c.original)
}

func (c *lateCallback) WriteDone(*store.Write) {
	time.AfterFunc(5*time.Second, func() { c.write.Callback.WriteDone(c.write) })
}

func TestBusyNodeWaitsLongerForItsStore(t *testing.T) {
	for isBusy, want := range map[bool]kv.Status{false: kv.InDoubt, true: kv.OK} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 1, 1)
			n := c.coordinatorOf("key", 0)
			n.cfg.Local = replica.New(lateEngine{n.store}, n.id, func() *topology.View { return &c.top.View })
			n.cfg.Peers = peertest.Peers(3, func(kv.NodeID) nodestate.Peer { return nodestate.Peer{Busy: isBusy} })
			b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("key")}}}
			if n.Do(&b); b.Results[0].Status != want {
				t.Errorf("busy %t: got %+v", isBusy, b.Results[0])
			}
			time.Sleep(time.Minute) // Lets the write complete
		})
	}
}

// An expired request is rejected, and its barrier may complete after the batch has ended.
func TestExpiredRequestFailsWhileDiskStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		n, stalled, barriers := c.useStalledEngine("key")
		c.set(t, 0, "key", "value")
		*stalled = true
		b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte("key"), Until: math.MinInt64}}}
		n.Do(&b)
		if r := b.Results[0]; r.Status != kv.Failed || !errors.Is(r.Err, coordinator.ErrRequestExpired) {
			t.Errorf("%+v", r)
		}
		if len(*barriers) != 1 {
			t.Fatalf("got %d pending barriers, want 1", len(*barriers))
		}
		(*barriers)[0].Callback.WriteDone((*barriers)[0])
		*stalled = false
		if got := c.get(t, 0, "key"); got != "value" {
			t.Errorf("%q", got)
		}
	})
}

// fullEngine rejects every write.
type fullEngine struct{ store.Engine }

func (fullEngine) Write(w *store.Write) {
	w.Err = store.ErrFull
	w.Callback.WriteDone(w)
}

// corruptEngine cannot read any record.
type corruptEngine struct{ store.Engine }

func (corruptEngine) Get(_ kv.Bucket, _ uint64, _, dst []byte, _ store.AccessTime) (store.ReadResult, []byte, error) {
	return store.ReadResult{}, dst, store.ErrCorrupt
}

// Neither a fallback node nor a replica that missed the write shows that a corrupt key is absent.
func TestCorruptKeyIsNotAMiss(t *testing.T) {
	for _, oneIsBehind := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 5, 1, 1)
			space := c.top.Space()
			replicas := c.top.Route(space.Bucket(space.Hash([]byte("key")))).Members
			holders := replicas
			if oneIsBehind {
				holders = replicas[:2]
				c.partition(replicas[2])
			}
			c.set(t, 0, "key", "1")
			c.partition()
			for _, id := range holders {
				n := c.nodes[id-1]
				n.cfg.Local = replica.New(corruptEngine{n.store}, id, func() *topology.View { return &c.top.View })
			}
			for _, id := range replicas {
				for _, kind := range []kv.Kind{kv.Get, kv.Increment, kv.Delete} {
					b := kv.Batch{Ops: []kv.Op{{Kind: kind, Key: []byte("key")}}}
					c.nodes[id-1].Do(&b)
					if r := b.Results[0]; r.Status != kv.Failed {
						t.Errorf("one is behind: %v; %v at node %v returned %v, want a failure", oneIsBehind, kind, id, r.Status)
					}
				}
			}
		})
	}
}
