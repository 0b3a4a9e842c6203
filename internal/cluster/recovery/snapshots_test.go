package recovery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
)

// The restoring node with the lowest ID starts a restore once all members, or after a delay a majority of the
// managers, are present. It leaves a restore that would lose whole buckets to an operator.
func TestTryRestore(t *testing.T) {
	all := []kv.NodeID{1, 2, 3}
	eachReport := func(edit func(*report)) func(*testNode, *survey) {
		return func(_ *testNode, s *survey) {
			for _, r := range s.reports {
				edit(r)
			}
		}
	}
	for name, c := range map[string]struct {
		self      kv.NodeID
		present   []kv.NodeID
		waited    time.Duration
		setup     func(*testNode, *survey)
		wantErr   string
		isBlocked bool
		command   string // The end of the command in the operator's next step
	}{
		"all":           {self: 1, present: all},
		"majority":      {self: 2, present: all[1:], waited: gatherDelay},
		"early":         {2, all[1:], gatherDelay - 1, nil, "2 of 3 nodes", true, "--lost 0000000000000001"},
		"minority":      {1, all[:1], time.Hour, nil, "1 of 3 nodes", true, "02,0000000000000003"},
		"not the first": {self: 2, present: all, wantErr: "waiting for node 0000000000000001"},
		"late snapshot": {
			self: 2, present: all, setup: func(_ *testNode, s *survey) { s.reports[1].Restoring = false },
		},
		"running": {
			self: 1, present: all, setup: eachReport(func(r *report) { r.Request = requestOf(1, 2) }),
			wantErr: "running recovery",
		},
		"no space": {
			self: 1, present: all, setup: eachReport(func(r *report) { r.Space = &Space{CopyShortfall: 1} }),
			wantErr: "free disk space", isBlocked: true,
		},
		"invalid topology": {
			self: 1, present: all, setup: eachReport(func(r *report) { r.Preview.Topology = nil }),
			wantErr: "no surviving node has a topology", isBlocked: true,
		},
		"empty disk stores": {
			self: 1, present: all, setup: eachReport(func(r *report) { r.Preview.Condition = disaster.Empty }),
			wantErr: "no snapshot holds 16", isBlocked: true, command: "unkai recover",
		},
		"empty memory stores": {
			self: 1, present: all,
			setup: eachReport(func(r *report) { r.Preview.Condition, r.IsMemory = disaster.Empty, true }),
		},
	} {
		t.Run(name, func(t *testing.T) {
			top := newTopology(t)
			n, s := newNode(t, c.self, top, state{}), &survey{top: top, reports: map[kv.NodeID]*report{}}
			for _, id := range c.present {
				s.reports[id] = &report{Preview: disaster.Inventory{Node: id, Topology: top.Encode()}, Restoring: true}
			}
			if c.setup != nil {
				c.setup(n, s)
			}
			err := n.tryRestore(s, c.waited)
			checkError(t, err, c.wantErr)
			blocked, isBlocked := errors.AsType[blockedError](err)
			if isBlocked != c.isBlocked || (isBlocked && !strings.HasSuffix(blocked.step.Command, c.command)) {
				t.Errorf("the next step is %+v", blocked.step)
			}
			if req := n.cfg.Journal.Request(); (req != nil) != (err == nil) || (req != nil && !req.AwaitOthers) {
				t.Errorf("the request is %+v", req)
			}
		})
	}
}

// The wait for further snapshots starts again whenever a node arrives.
func TestGatherSnapshotsWaitsAfterEachArrival(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const arrival = 2 * time.Second
		n := newNode(t, 1, newTopology(t), state{}).saveTopology().addPeers(2)
		n.restartRestored()
		n.network.isPartitioned.Store(true)
		time.AfterFunc(arrival-time.Millisecond, func() {
			if step := n.NextStep(); len(step.GivesUp) != 2 {
				t.Errorf("the next step is %+v", step)
			}
			n.network.isPartitioned.Store(false)
		})
		ctx, cancel := context.WithTimeout(n.ctx, time.Minute)
		defer cancel()
		start := time.Now()
		checkError(t, n.GatherSnapshots(ctx), "context canceled")
		if took := time.Since(start); took != arrival+gatherDelay || n.interruptions() != restarts {
			t.Errorf("after %v, the interruptions are %q", took, n.interruptions())
		}
		n.checkPhase("looking for the other nodes", "1 of 3 nodes", "2 of 3 nodes")
		if survivors := fmt.Sprintf("%d", n.cfg.Journal.Request().SurvivorIDs()); survivors != "[1 2]" {
			t.Errorf("the survivors are %s", survivors)
		}
	})
}
