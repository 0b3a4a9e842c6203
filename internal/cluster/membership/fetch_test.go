package membership

import (
	"context"
	"io/fs"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/managertest"
)

type discardFile struct{}

func (discardFile) Load() ([]byte, error) { return nil, fs.ErrNotExist }
func (discardFile) Save([]byte) error     { return nil }

// A lagging node does not keep waiting for a peer that has failed since it reported a newer
// topology.
func TestFetchFallsBackToAnotherNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var third *manager.Manager
		calls := 0
		// Node 2 never responds, and node 3 responds immediately.
		net := manager.CallFunc(func(ctx context.Context, to kv.NodeID, req []byte) ([]byte, error) {
			calls++
			if to == 3 {
				return third.Serve(1, req), nil
			}
			<-ctx.Done()
			return nil, ctx.Err()
		})
		open := func(id kv.NodeID, top topology.Topology) *manager.Manager {
			m, err := managertest.Open(manager.Config{
				Self: id, TopologyFile: discardFile{}, PaxosFile: discardFile{}, Call: net, Now: func() int64 { return time.Now().UnixMilli() },
				Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second,
			}, func() (topology.Topology, error) { return top, nil })
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = m.Close() })
			return m
		}
		top := topology.New(1, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
		m := connectParts(Config{Log: slog.New(slog.DiscardHandler)})
		m.votingManager.Store(open(1, top))
		m.openManager.Store(m.votingManager.Load())
		third = open(3, top.Flush())
		if m.Heartbeater.catchUpWith(t.Context(), 2, 2); m.MayServe() {
			t.Error("the node may serve although it failed to fetch the flush")
		}
		calls = 0
		ctx, cancel := context.WithCancel(t.Context())
		stopped := make(chan struct{})
		go func() {
			m.followTopology(ctx)
			close(stopped)
		}()
		for range 3 {
			m.NotifyNewerTopology(2)
			synctest.Wait()
		}
		if calls != 1 {
			t.Errorf("got %d calls to the stalled node, want 1", calls)
		}
		m.NotifyNewerTopology(3) // too soon after the first fetch
		synctest.Wait()
		if calls != 1 {
			t.Error("a second fetch started before the hedge delay")
		}
		time.Sleep(fetchHedgeDelay)
		m.NotifyNewerTopology(3)
		synctest.Wait()
		if e := m.Topology().Epoch; e != 2 || !m.MayServe() {
			t.Errorf("epoch %d, may serve: %v", e, m.MayServe())
		}
		cancel()
		<-stopped
	})
}
