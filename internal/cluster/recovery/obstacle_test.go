package recovery

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/disaster"
	"unkai/internal/core/topology"
)

// obstacle returns what the node reports to another survivor.
func (n *testNode) obstacle() *api.NextStep {
	r, err := n.handlePoll(2, poll{Request: n.pending})
	must(n.t, err)
	return r.Obstacle
}

// A node reports a lack of space for as long as it lasts. It advises a cancellation only while that is possible.
func TestAwaitSpace(t *testing.T) {
	for bits := range 4 {
		isCancellable, hasInventory := bits&1 != 0, bits&2 != 0
		synctest.Test(t, func(t *testing.T) {
			s := state{Request: edited(requestOf(1, 1), func(r *disaster.Request) { r.Cancellable = isCancellable })}
			if hasInventory {
				s.Inventory = new(disaster.Inventory)
			}
			n := newNode(t, 1, nil, s)
			must(t, n.AwaitSpace(t.Context())) // Unknown space counts as enough.
			n.space.Store(&Space{CopyShortfall: 1000})
			time.AfterFunc(2500*time.Millisecond, func() {
				if step := n.obstacle(); step == nil || (step.Command != "") != (isCancellable && !hasInventory) {
					t.Errorf("case %02b: the advice is %+v", bits, step)
				}
				n.space.Store(&Space{})
			})
			must(t, n.AwaitSpace(t.Context()))
			n.checkPhase("waiting for free disk space")
			if n.space.Load().CopyShortfall > 0 || n.obstacle() != nil {
				t.Errorf("case %02b: the wait ended with %+v and %+v", bits, n.space.Load(), n.obstacle())
			}
		})
	}
}

func TestAwaitNewRequestNamesLostNodes(t *testing.T) {
	for top, want := range map[*topology.Topology]string{
		newTopology(t): "unkai recover --lost 0000000000000003", nil: "unkai recover",
	} {
		n := newNode(t, 1, top, state{Request: requestOf(1, 1, 2)})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		checkError(t, n.AwaitNewRequest(ctx), "context canceled")
		n.checkPhase("damaged during the recovery")
		if step := n.obstacle(); step == nil || step.Command != want {
			t.Errorf("the obstacle is %+v, want the command %q", step, want)
		}
	}
}

// NextStep suggests giving up a survivor only once it has been unreachable for longer than a restart takes.
func TestNextStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const wait, giveUp = "wait for the recovery", "--lost 0000000000000002,0000000000000003"
		top := newTopology(t)
		idle, restoring := newNode(t, 1, top, state{}), newNode(t, 1, top, state{})
		restoring.restartRestored()
		n := newNode(t, 1, top, state{Request: requestOf(1, 1, 2)}).addPeers(2)
		expect := func(n *testNode, want string) {
			t.Helper()
			if step := n.NextStep(); step == nil || !strings.Contains(step.Text+step.Command, want) {
				t.Errorf("the next step is %+v, want %q", step, want)
			}
		}
		for range 2 { // After the start, and after the last contact
			n.network.isPartitioned.Store(true)
			time.Sleep(restartGrace)
			n.connectSurvivors(t.Context())
			expect(n, wait)
			time.Sleep(time.Nanosecond)
			expect(n, giveUp)
			n.network.isPartitioned.Store(false)
			expect(n, wait)
			n.connectSurvivors(t.Context())
		}
		expect(restoring, wait)
		if step := idle.NextStep(); step != nil {
			t.Errorf("without a recovery, the next step is %+v", step)
		}
	})
}
