package integration_test

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
)

// BenchmarkDiffer makes one of three nodes miss updates to 100 of a million records. It reports the
// time until all Merkle roots are equal, with and without `unkai repair`. It also reports the bytes
// of repair messages and of all peer traffic, including framing and heartbeats. Run it with
// -benchtime 1x.
func BenchmarkDiffer(b *testing.B) {
	for b.Loop() {
		p, rejecting := startWithRejectingStore(b, 1_000_000)
		for _, manualRepair := range []bool{true, false} {
			name := "alone-"
			if manualRepair {
				name = "asked-"
			}
			took, messages, links := p.measureRepair(b, rejecting, 100, manualRepair)
			b.ReportMetric(took.Seconds(), name+"s")
			b.ReportMetric(float64(messages)/1e3, name+"kB")
			b.ReportMetric(float64(links)/1e3, name+"links-kB")
		}
	}
}

// startWithRejectingStore starts a cluster whose last node rejects writes while the returned flag
// is set.
func startWithRejectingStore(b *testing.B, records int) (*preloadedCluster, *atomic.Bool) {
	p := preloadCluster(b, records, 100)
	var rejecting atomic.Bool
	p.openEngine = func(i int, dir string, buckets int) store.Engine {
		e := openStore(b, dir, buckets)
		if i < 2 {
			return e
		}
		return &rejectingStore{Engine: e, rejecting: &rejecting}
	}
	p.startAll(b)
	p.awaitRootsEqual(b)
	return p, &rejecting
}

type rejectingStore struct {
	store.Engine
	rejecting *atomic.Bool
}

func (e *rejectingStore) Write(w *store.Write) {
	if !e.rejecting.Load() {
		e.Engine.Write(w)
		return
	}
	w.Err = store.ErrFull
	w.Callback.WriteDone(w)
}

func (e *rejectingStore) WriteNew(b kv.Bucket, entries []store.Entry, skipped []int, w *store.Write) []int {
	return storetest.WriteEach(e, b, entries, skipped, w)
}

func (p *preloadedCluster) measureRepair(b *testing.B, rejecting *atomic.Bool, keys int, manualRepair bool) (took time.Duration, messages, links int64) {
	rejecting.Store(true)
	updateKeys(b, p.nodes[0], keys, 1_000_000)
	await(b, "they differ", time.Minute, func() bool {
		known, equal := p.countTrees()
		return known-equal > keys*3/4
	})
	messages, links = p.repairBytes(), p.peerBytes()
	rejecting.Store(false)
	start := time.Now()
	if manualRepair {
		resp, err := http.Post("http://"+p.nodes[0].HTTPAddr().String()+"/v1/repair", "application/json", strings.NewReader("{}"))
		if err != nil || resp.StatusCode != http.StatusOK {
			b.Fatal(resp, err)
		}
		_ = resp.Body.Close() // The report is not needed
	}
	p.awaitRootsEqual(b)
	took = time.Since(start)
	messages, links = p.repairBytes()-messages, p.peerBytes()-links
	await(b, "no key is known to differ", time.Minute, func() bool { return p.unreconciled() == 0 })
	return took, messages, links
}

// peerBytes returns the total traffic between the nodes so far.
func (p *preloadedCluster) peerBytes() (sum int64) {
	for n := range p.runningNodes() {
		sum += n.PeerBytes()
	}
	return sum
}
