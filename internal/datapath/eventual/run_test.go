package eventual

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/telemetry/retries"
)

// runFor runs the coordinator's background loops.
func (s *scenario) runFor(d time.Duration, client WatermarkClient) {
	ctx, cancel := context.WithTimeout(s.t.Context(), d)
	defer cancel()
	if s.self.Run(ctx, client); ctx.Err() == nil { // The node closes its stores when Run returns
		s.t.Error("Run has returned while its loops run")
	}
}

func TestRunStartsEachLoop(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		s.leaveTombstone()
		s.nextKey()
		s.mergeInto(s.self.Hints().Local, s.newRecord(1, "hint"))
		client := &countingClient{cluster: s.cluster}
		s.runFor(watermarkInterval+ms, client)
		if s.valuesAt(1) != "hint" || client.requests.Load() == 0 || s.self.disruptionCount() == 0 {
			t.Errorf("the replica has %q after %d requests for promises and %d disruptions",
				s.valuesAt(1), client.requests.Load(), s.self.disruptionCount())
		}
	})
}

// Run opens the hint store once a namespace needs it, and retries each second. The status reports a lasting failure.
func TestRunOpensHintStoreWhenNeeded(t *testing.T) {
	runScenario(t, 3, 1, 1, func(t *testing.T, s *scenario) {
		attempts, openErr, cfg := 0, errInjected, s.self.cfg
		cfg.OpenHintStore = func() (store.Engine, error) {
			attempts++
			return s.self.hintDisk, openErr
		}
		s.self.Coordinator = New(cfg)
		s.self.hintDisk.diskFaults = failing("Close", errInjected)
		expect := func(when string, wantAttempts, wantFailures int, closeErr error) {
			t.Helper()
			failures, err := len(cfg.Retries.ListPersistent()), s.self.Close()
			isOpen := s.self.Hints() != nil
			closesOnlyIfOpen := errors.Is(err, closeErr) && isOpen == (err != nil)
			if attempts != wantAttempts || failures != wantFailures || !closesOnlyIfOpen {
				t.Errorf("%s: got %d attempts and %d failures; open: %t, Close: %v",
					when, attempts, failures, isOpen, err)
			}
			attempts = 0
		}
		s.self.ownTop.Store(seal(topology.New(42, 16, 3, 2, 2, topology.Node{ID: s.self.id, Weight: 1}), nil))
		s.runFor(time.Minute, s)
		expect("with strong keys", 0, 0, nil)
		s.self.ownTop.Store(nil)
		s.runFor(retries.PersistsAfter+ms, s)
		expect("with a failing store", 31, 1, nil)
		openErr = nil
		s.runFor(ms, s)
		s.runFor(ms, s)
		expect("with a working store", 1, 0, errInjected)
		s.self.hintDisk.diskFaults = diskFaults{}
		if err := s.self.Close(); err != nil {
			t.Error(err)
		}
	})
}

// Each method that guards its state with a lock runs on several goroutines, for the race detector.
func TestConcurrentCalls(t *testing.T) {
	c := newCluster(t, 3, 1, 1)
	n, hint := c.nodes[0], hintWith("key", 1, 1)
	var epoch atomic.Uint32
	epoch.Store(uint32(c.top.Epoch))
	for _, methods := range [][]func(){
		{func() { n.OnRecordsDropped(0) }, func() { n.nextDot(0, nil, 1, 0, 0, 0, false) }},
		{func() { n.handedOff.remember(hint) }, func() { n.handedOff.lookUp(hint.Key) }},
		{
			func() { n.handoffs.observeBacklog(false) },
			func() { n.handoffs.addDelivered(1) },
			func() { n.handoffs.read() },
		},
		{func() { n.rejected.add(1) }, func() { n.rejected.isWaiting(1) }},
		{
			func() { n.watermarks[0].needsPromises(0) },
			func() { n.watermarks[0].startRound(purge.Round{}, 0) },
			func() { n.watermarks[0].markCompared(0, 0) },
		},
		{n.endTransitionIfDue, func() {
			top := &topology.View{Epoch: kv.Epoch(epoch.Add(1))}
			top.N, top.Namespaces = 3, []topology.Namespace{{Prefix: fmt.Append(nil, top.Epoch), R: 1, W: 1}}
			top.Namespaces[0].Local = true
			n.observeOrder(top)
		}},
	} {
		var callers sync.WaitGroup
		for _, method := range append(methods, methods...) {
			callers.Go(func() {
				for range 20 {
					method()
					runtime.Gosched()
				}
			})
		}
		callers.Wait()
	}
	if got := n.order.current.Load().epoch; got != kv.Epoch(epoch.Load()) {
		t.Errorf("the order is that of epoch %d, want %d", got, epoch.Load())
	}
}

// Responses arrive on other goroutines while batches end and start.
func TestConcurrentBatchesCountEachIncrement(t *testing.T) {
	const clients, increments = 4, 10
	runScenario(t, 3, 1, 2, func(t *testing.T, s *scenario) {
		s.mustRun(setOp("0"))
		s.trust()
		s.play(0, healthy.after(ms), healthy.after(ms))
		var running sync.WaitGroup
		for range clients {
			running.Go(func() {
				for range increments {
					s.run(kv.Op{Kind: kv.Increment, Delta: 1})
				}
			})
		}
		running.Wait()
		if got := s.valuesAt(1); got != fmt.Sprint(clients*increments) || s.self.Stats().UnderReplicated > 0 {
			t.Errorf("the replica has %s, and the counters are %+v", got, s.self.Stats())
		}
	})
}
