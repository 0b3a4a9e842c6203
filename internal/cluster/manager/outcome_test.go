package manager_test

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A proposer learns the outcome of its change even if more changes are committed before it retries.
// The controller can commit two steps of a job during one backoff.
func TestOutcomeAfterLaterChanges(t *testing.T) {
	for _, tc := range []struct {
		name      string
		chosen    bool  // node 2 accepts the proposal of node 1 and then commits it
		announced bool  // node 1 receives each epoch separately, and not in one update
		later     int64 // changes that node 2 commits before node 1 retries
		wantCalls int
		wantErr   error
	}{
		{name: "chosen and announced", chosen: true, announced: true, later: 2, wantCalls: 1},
		{name: "chosen and fetched", chosen: true, later: 2, wantCalls: 1},
		{name: "not chosen and announced", announced: true, later: 2, wantCalls: 2},
		{name: "not chosen and fetched", later: 2, wantCalls: 2},
		// Node 2 keeps the deltas of at most 32 changes.
		{name: "skipped by a snapshot", chosen: true, later: 40, wantCalls: 1, wantErr: manager.ErrInDoubt},
	} {
		t.Run(tc.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net, first := newFilteredCluster(t, 3)
				net.setRule(func(from, to kv.NodeID, do string) (bool, bool) {
					switch {
					case from == 1 && do == "accept":
						return tc.chosen && to == 2, false
					case to == 1:
						return tc.announced && do == "tell", true
					}
					return to != 50, true
				})
				calls, changed := 0, make(chan error, 1)
				go func() {
					top, err := net.all[1].ChangeTopology(t.Context(), func(b *topology.Topology) (topology.Topology, error) {
						calls++
						return b.Join(topology.Node{ID: 50, Weight: 1})
					})
					if err == nil && tc.chosen && top.Epoch != first.Epoch+1 {
						t.Errorf("got epoch %d, want the epoch of the change, %d", top.Epoch, first.Epoch+1)
					}
					changed <- err
				}()
				time.Sleep(100 * time.Millisecond)
				// Node 1 now waits up to a second for responses to its accept requests.
				for rate := range tc.later {
					if _, err := net.all[2].ChangeTopology(t.Context(), func(b *topology.Topology) (topology.Topology, error) {
						return b.SetThrottle(rate + 1)
					}); err != nil {
						t.Fatal(err)
					}
					time.Sleep(10 * time.Millisecond)
				}
				net.setRule(func(_, to kv.NodeID, _ string) (bool, bool) { return to != 50, true })
				if err := <-changed; !errors.Is(err, tc.wantErr) {
					t.Errorf("got error %v, want %v", err, tc.wantErr)
				}
				if _, ok := net.all[1].Topology().Node(50); !ok || calls != tc.wantCalls {
					t.Errorf("joined = %t after %d proposals, want true after %d", ok, calls, tc.wantCalls)
				}
				time.Sleep(5 * time.Second)
			})
		})
	}
}
