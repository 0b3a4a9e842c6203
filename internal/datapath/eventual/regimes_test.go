package eventual

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/core/topology"
)

// answering says of all operations that they are done.
type answering struct{}

func (answering) Do(b *unkai.Batch) {
	for len(b.Results) < len(b.Ops) {
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK})
	}
}

// Who writes while the regime of the key's namespace changes waits a moment, and is refused when
// that takes longer.
func TestChangesOfTheRegimeAreWaitedFor(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 1, 1)
		changing, err := c.top.RemoveNamespace([]byte("c"), now())
		if err != nil {
			t.Fatal(err)
		}
		if err := changing.Seal(); err != nil {
			t.Fatal(err)
		}
		var top atomic.Pointer[topology.Topology]
		r := &Dispatcher{Topology: top.Load, Strong: answering{}, Eventual: answering{}}
		set := func() unkai.Result {
			b := unkai.Batch{Ops: []unkai.Op{{Kind: unkai.Set, Key: []byte("d")}, {Kind: unkai.Set, Key: []byte("cart")}}}
			for len(b.Results) < len(b.Ops) {
				r.Do(&b)
			}
			return b.Results[1]
		}
		top.Store(&changing)
		if res := set(); res.Status != unkai.Failed {
			t.Errorf("%+v", res)
		}
		time.AfterFunc(changeWait/2, func() { top.Store(c.top) })
		if res := set(); res.Status != unkai.OK {
			t.Errorf("%+v", res)
		}
	})
}
