package controller

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

func TestPollDelayBacksOffDuringMigration(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
		top, err := top.Join(topology.Node{ID: 2, Weight: 1})
		if err != nil {
			t.Fatal(err)
		}
		ctl := &Controller{epoch: 3, epochSeenAt: time.Now()}
		delays := func() bool { return ctl.shouldDelayChange(16, 15, 16, false) }
		if d := ctl.nextPollDelay(&top); d != pollInterval {
			t.Errorf("without a job: %v", d)
		}
		if top, err = top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1); err != nil {
			t.Fatal(err)
		}
		if d := ctl.nextPollDelay(&top); d != minPollInterval || !delays() {
			t.Errorf("right after the job started: %v, delays %v", d, delays())
		}
		time.Sleep(100 * time.Millisecond)
		if ctl.shouldDelayChange(16, 8, 16, true) || !ctl.shouldDelayChange(16, 7, 16, true) {
			t.Error("with clients, a change must wait for exactly half of the wave")
		}
		if ctl.shouldDelayChange(16, 16, 16, false) || !ctl.shouldDelayChange(65536, 16, 16, false) || !ctl.shouldDelayChange(65536, 16, 16, true) {
			t.Error("the gap between changes must grow with the bucket count")
		}
		time.Sleep(300 * time.Millisecond)
		if d := ctl.nextPollDelay(&top); d != 100*time.Millisecond || !delays() {
			t.Errorf("some time later: %v, delays %v", d, delays())
		}
		time.Sleep(maxWaveWait)
		if delays() || ctl.shouldDelayChange(16, 1, 16, true) || ctl.shouldDelayChange(65536, 1, 16, true) {
			t.Error("the change is still delayed after maxWaveWait")
		}
		time.Sleep(time.Minute)
		if ctl.epoch = top.Epoch - 1; ctl.nextPollDelay(&top) != minPollInterval {
			t.Error("want minPollInterval right after a topology change")
		}
		ctl.epoch = top.Epoch
		if d := ctl.nextPollDelay(&top); d != pollInterval || delays() {
			t.Errorf("a minute later: %v, delays %v", d, delays())
		}
		ctl.epochSeenAt = time.Now()
		if top, err = top.PauseJob(1); err != nil {
			t.Fatal(err)
		}
		top.ReplicaSets = nil // no bucket is migrating
		if d := ctl.nextPollDelay(&top); d != pollInterval {
			t.Errorf("paused: %v", d)
		}
	})
}

// Of a job's changes, only the first and the last are notable.
func TestNotableChanges(t *testing.T) {
	top := topology.New(1, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	notableSteps := []int{}
	step := 0
	apply := func(next topology.Topology, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		if isNotable(&top, &next) {
			notableSteps = append(notableSteps, step)
		}
		step++
		top = next
	}
	apply(top.Join(topology.Node{ID: 2, Weight: 1}))
	apply(top.StartJob(topology.Change{Kind: topology.KindAttach, Nodes: []kv.NodeID{2}}, nil, 1))
	for range 3 {
		apply(top.SetThrottle(5))
		apply(top.AdvanceMigrations(nil, nil, 1, nil), nil)
	}
	top.ReplicaSets = nil // no bucket is migrating
	next, _ := top.AdvanceJob(nil, 2)
	apply(next, nil)
	if !slices.Equal(notableSteps, []int{0, 1, 8}) {
		t.Errorf("got notable steps %v", notableSteps)
	}
}
