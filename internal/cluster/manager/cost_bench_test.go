package manager_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/base/child"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/managertest"
)

// diskFile is a File that is written to disk and fsynced.
type diskFile struct {
	path  string
	saves *[2]atomic.Int64 // count and bytes
}

func (d diskFile) Load() ([]byte, error) {
	b, err := os.ReadFile(d.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, fs.ErrNotExist
	}
	return b, err
}

func (d diskFile) Save(b []byte) error {
	d.saves[0].Add(1)
	d.saves[1].Add(int64(len(b)))
	f, err := os.Create(d.path + ".new")
	if err != nil {
		return err
	}
	_, err = f.Write(b)
	if err = errors.Join(err, f.Sync(), f.Close()); err != nil {
		return err
	}
	if err := os.Rename(d.path+".new", d.path); err != nil {
		return err
	}
	dir, err := os.Open(filepath.Dir(d.path))
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}

// connectDirectly calls other managers in the same process. sent counts the requests, and the bytes
// in both directions.
func connectDirectly(from kv.NodeID, all map[kv.NodeID]*manager.Manager, sent *[2]atomic.Int64) manager.CallFunc {
	return func(_ context.Context, to kv.NodeID, req []byte) ([]byte, error) {
		m := all[to]
		if m == nil {
			return nil, errLost
		}
		resp := m.Serve(from, req)
		sent[0].Add(1)
		sent[1].Add(int64(len(req) + len(resp)))
		return resp, nil
	}
}

// BenchmarkChange commits one step of a job on six nodes, three of them managers. It reports the
// time to commit, the time until all nodes know, CPU time, and bytes sent and written.
func BenchmarkChange(b *testing.B) {
	for _, buckets := range []int{1024, 65536} {
		b.Run(fmt.Sprintf("%d buckets", buckets), func(b *testing.B) {
			top := topology.New(1, buckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
			for id := kv.NodeID(2); id <= 6; id++ {
				var err error
				if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
					b.Fatal(err)
				}
			}
			all := make([]kv.Bucket, buckets)
			for i := range all {
				all[i] = kv.Bucket(i)
			}
			top, err := top.Attach(2, 3, 4)
			if err != nil {
				b.Fatal(err)
			}
			top = top.AdvanceMigrations(all, nil, 0, nil)
			top = top.AdvanceMigrations(nil, all, 0, nil)
			deleted := map[kv.Seat][]kv.Bucket{}
			for seat := kv.Seat(1); seat <= 6; seat++ {
				deleted[seat] = top.PendingDeletes(seat)
			}
			top = top.ConfirmDeletes(deleted)
			if top, err = top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{5, 6}}, nil, 1); err != nil {
				b.Fatal(err)
			}
			top.Managers = []kv.NodeID{1, 2, 3}
			var saves, sent [2]atomic.Int64
			var mu sync.Mutex
			changed := sync.NewCond(&mu)
			ms := map[kv.NodeID]*manager.Manager{}
			for id := kv.NodeID(1); id <= 6; id++ {
				dir := b.TempDir()
				first := top
				m, err := managertest.Open(manager.Config{
					Self: id, TopologyFile: diskFile{filepath.Join(dir, "t"), &saves}, PaxosFile: diskFile{filepath.Join(dir, "d"), &saves},
					Call: connectDirectly(id, ms, &sent), Now: now, Log: slog.New(slog.DiscardHandler), Timeout: 5 * time.Second,
					OnTopologyChange: func() { mu.Lock(); changed.Broadcast(); mu.Unlock() },
				}, func() (topology.Topology, error) { return first, nil })
				if err != nil {
					b.Fatal(err)
				}
				ms[id] = m
				defer func() { _ = m.Close() }()
			}
			for i := range saves {
				saves[i].Store(0)
			}
			var deciding, propagating time.Duration
			iterations := 0
			startCPU := child.SelfCPUTime()
			for b.Loop() {
				iterations++
				start := time.Now()
				next, err := ms[1].ChangeTopology(b.Context(), func(t *topology.Topology) (topology.Topology, error) {
					return t.AdvanceMigrations(all, all, buckets/16, nil), nil
				})
				if err != nil {
					b.Fatal(err)
				}
				deciding += time.Since(start)
				mu.Lock()
				for _, m := range ms {
					for m.Topology().Epoch < next.Epoch {
						changed.Wait()
					}
				}
				mu.Unlock()
				propagating += time.Since(start)
			}
			n := float64(iterations)
			b.ReportMetric(deciding.Seconds()*1000/n, "ms-decided")
			b.ReportMetric(propagating.Seconds()*1000/n, "ms-known")
			b.ReportMetric((child.SelfCPUTime()-startCPU).Seconds()*1000/n, "ms-cpu")
			b.ReportMetric(float64(sent[1].Load())/n, "sent-B")
			b.ReportMetric(float64(saves[1].Load())/n, "written-B")
			b.ReportMetric(float64(saves[0].Load())/n, "saves")
		})
	}
}
