package eventual

import (
	"errors"
	"math"
	"testing"
	"testing/synctest"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// stalled is a disk that does not answer: what was written last is not durable yet.
type stalled struct {
	store.Engine
	on    *bool
	waits *[]*store.Write // for it
}

func (e stalled) Get(b unkai.Bucket, hash uint64, key, dst []byte, a store.AccessTime) (store.ReadResult, []byte, error) {
	f, dst, err := e.Engine.Get(b, hash, key, dst, a)
	f.Unsynced = *e.on
	return f, dst, err
}

func (e stalled) Barrier(w *store.Write) {
	if !*e.on {
		e.Engine.Barrier(w)
		return
	}
	*e.waits = append(*e.waits, w)
}

// stall has the disk of a key's coordinator be one that can stall.
func (c *cluster) stall(key string) (n *node, on *bool, waits *[]*store.Write) {
	n, on, waits = c.first(key, 0), new(bool), new([]*store.Write)
	n.cfg.Local = replica.New(stalled{n.store, on, waits}, n.id, func() *topology.Topology { return c.top })
	return n, on, waits
}

// What is asked for too late is refused, and the disk may answer whenever it likes.
func TestTooLateWhileTheDiskStalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		n, on, waits := c.stall("key")
		c.set(t, 0, "key", "value")
		*on = true
		b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: []byte("key"), Until: math.MinInt64}}}
		n.Do(&b)
		if r := b.Results[0]; r.Status != unkai.Failed || !errors.Is(r.Err, coordinator.ErrRequestExpired) {
			t.Errorf("%+v", r)
		}
		if len(*waits) != 1 {
			t.Fatalf("%d wait for the disk", len(*waits))
		}
		(*waits)[0].Callback.WriteDone((*waits)[0])
		*on = false
		if got := c.get(t, 0, "key"); got != "value" {
			t.Errorf("%q", got)
		}
	})
}

// A read that waits for the disk in vain fails. It is no miss.
func TestStalledReadIsNoMiss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		n, on, _ := c.stall("key")
		c.set(t, 0, "key", "value")
		for b := range unkai.Bucket(c.top.Buckets) {
			n.OnBucketEqual(b, c.top.Route(b).Epoch, n.Timestamp(), true)
		}
		*on = true
		b := unkai.Batch{Ops: []unkai.Op{{Key: []byte("key")}}}
		n.Do(&b)
		if r := b.Results[0]; r.Status != unkai.Failed || r.Err == nil {
			t.Errorf("%+v", r)
		}
	})
}

// full takes nothing more.
type full struct{ store.Engine }

func (full) Write(w *store.Write) {
	w.Err = store.ErrFull
	w.Callback.WriteDone(w)
}

// A read tells what others know also where that has no room.
func TestFullStoreTellsWhatOthersKnow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		n := c.first("key", 0)
		c.cut(n.id)
		c.set(t, 0, "key", "value")
		c.cut()
		n.cfg.Local = replica.New(full{n.store}, n.id, func() *topology.Topology { return c.top })
		if got := c.get(t, 0, "key"); got != "value" {
			t.Errorf("%q", got)
		}
	})
}
