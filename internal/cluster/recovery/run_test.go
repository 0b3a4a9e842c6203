package recovery

import (
	"context"
	"errors"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/test/peertest"
)

// A poll delivers its request, unless the node knows that request or a later one. The response describes the
// node's progress on the request in the poll.
func TestPoll(t *testing.T) {
	top := newTopology(t, afterRestore) // It has finished request 2.
	finished, earlier, req, later := requestOf(2, 1), requestOf(3, 1), requestOf(4, 1), requestOf(5, 1)
	rival := edited(finished, func(r *disaster.Request) { r.ID += 2 })
	inv := &disaster.Inventory{Node: 1}
	mergedOf := func(merged, current *disaster.Request) state {
		return state{Request: current, Inventory: inv, Outcome: &outcome{Request: merged}}
	}
	committed := mergedOf(earlier, earlier)
	committed.Committed = true
	for name, c := range map[string]struct {
		state      state
		poll       poll
		isAccepted bool
		want       progress
	}{
		"new":                  {state{Fenced: true}, poll{Request: req}, true, progress{}},
		"replaces another":     {mergedOf(earlier, earlier), poll{Request: req, WantInventory: true}, true, progress{}},
		"follows a cancelled":  {state{Cancelled: earlier}, poll{Request: req}, true, progress{}},
		"for other nodes":      {state{}, poll{Request: requestOf(4, 2)}, false, progress{Finished: true}},
		"installed":            {state{}, poll{Request: finished}, false, progress{Merged: true}},
		"a rival is installed": {state{}, poll{Request: rival}, false, progress{Finished: true}},
		"cancelled":            {state{Cancelled: req}, poll{Request: req}, false, progress{Cancelled: true}},
		"precedes a cancelled": {state{Cancelled: later}, poll{Request: req}, false, progress{Finished: true}},
		"replaced":             {state{Request: later}, poll{Request: req}, false, progress{Later: later}},
		"another is committed": {committed, poll{Request: req}, false, progress{Later: earlier}},
		"inventory": {
			mergedOf(req, req), poll{Request: req, WantInventory: true}, false, progress{Inventory: inv},
		},
		"not merged":     {state{Request: req, Inventory: inv}, poll{Request: req}, false, progress{}},
		"merged another": {mergedOf(earlier, req), poll{Request: req}, false, progress{}},
		"merged":         {mergedOf(req, req), poll{Request: req}, false, progress{Merged: true}},
	} {
		n := newNode(t, 1, top, c.state)
		c.poll.Address = "new address"
		got, err := n.handlePoll(2, c.poll)
		must(t, err)
		if !reflect.DeepEqual(*got, c.want) || n.contacts.get(2) != c.poll.Address {
			t.Errorf("%s: got %+v and the contact %q, want %+v", name, *got, n.contacts.get(2), c.want)
		}
		want, wantInterruption := c.state, ""
		if c.isAccepted {
			want.Request, want.Inventory, want.Fenced, wantInterruption = req, nil, false, restarts
		}
		if !reflect.DeepEqual(n.journal(), want) || n.interruptions() != wantInterruption {
			t.Errorf("%s: the journal has %+v, and the interruptions are %q", name, n.journal(), n.interruptions())
		}
	}
}

// A node restarts only for a request that it has persisted. It persists that its store is outdated, which opening
// the store would not reveal.
func TestAcceptedRequestIsPersisted(t *testing.T) {
	for condition, want := range map[disaster.Condition]disaster.Condition{
		disaster.Outdated: disaster.Outdated, disaster.Damaged: disaster.Intact,
	} {
		n := newNode(t, 1, nil, state{})
		n.status.Condition = condition
		_, err := pollMethod.Call(t.Context(), n.cfg.RPC, 1, poll{Request: requestOf(1, 1)})
		if err != nil || n.cfg.Journal.Condition() != want || n.interruptions() != restarts {
			t.Errorf("%v store: got %v, %+v and %q", condition, err, n.journal(), n.interruptions())
		}
	}
	n := newNode(t, 1, nil, state{})
	n.breakJournal()
	for req, wantErr := range map[*disaster.Request]string{nil: "invalid request", requestOf(1, 1): journalError} {
		_, err := n.handlePoll(2, poll{Request: req})
		checkError(t, err, wantErr)
	}
	if n.interruptions() != "" {
		t.Errorf("the interruptions are %q", n.interruptions())
	}
}

// A survivor follows a cancellation or a later request, unless another goroutine has already changed the journal.
func TestFollowLaterRequest(t *testing.T) {
	req, later := requestOf(1, 1, 2), requestOf(2, 1, 2)
	restore := edited(req, func(r *disaster.Request) { r.AwaitOthers = true })
	merged := &outcome{Request: req}
	for name, c := range map[string]struct {
		pending          *disaster.Request
		state            state
		progress         progress
		want             *disaster.Request // In the journal
		wantInterruption string
	}{
		"busy":               {restore, state{Request: restore}, progress{}, restore, ""},
		"cancelled":          {req, state{Request: req}, progress{Cancelled: true}, nil, restarts},
		"cancelled too late": {req, state{Request: req, Outcome: merged}, progress{Cancelled: true}, req, ""},
		"later":              {req, state{Request: req}, progress{Later: later}, later, restarts},
		"later without it":   {req, state{Request: req}, progress{Later: requestOf(2, 2)}, req, ""},
		"finished":           {req, state{Request: req}, progress{Finished: true}, req, ""},
		"finished restore":   {restore, state{Request: restore}, progress{Finished: true}, nil, restartsRestored},
		"overtaken, committed": {
			restore, state{Request: restore, Committed: true}, progress{Finished: true}, restore, "",
		},
		"overtaken, replaced":  {restore, state{Request: later}, progress{Finished: true}, later, ""},
		"overtaken, cancelled": {restore, state{Cancelled: restore}, progress{Finished: true}, nil, ""},
		"cancelled twice":      {req, state{Cancelled: req, Outcome: merged}, progress{Cancelled: true}, nil, ""},
	} {
		for _, isBroken := range []bool{false, true} {
			n := newNode(t, 1, nil, c.state)
			n.pending = c.pending
			if isBroken {
				n.breakJournal()
				c.want = c.state.Request
				if c.wantInterruption != "" {
					c.wantInterruption = fails
				}
			}
			n.followLaterRequest(&c.progress)
			if n.cfg.Journal.Request() != c.want || n.interruptions() != c.wantInterruption {
				t.Errorf("%s, broken journal %t: got %+v and %q", name, isBroken, n.journal(), n.interruptions())
			}
		}
	}
}

// A survivor looks for the unreachable ones at their last contact, their host names and the seeds.
func TestConnectSurvivors(t *testing.T) {
	n := newNode(t, 1, newTopology(t), state{Request: requestOf(1, 1, 2, 3, 4, 5)}).addPeers(5)
	n.cfg.Join = []string{"seed"}
	for id, name := range map[kv.NodeID]string{1: "own", 2: "host", 5: "connected"} {
		n.members.book[id] = datadir.Address{HostPort: name}
	}
	n.network.listeners["host"] = fetchedReport{id: 2}
	n.network.listeners["seed"] = fetchedReport{id: 4, err: errInjected}
	n.contacts.add(3, "contact")
	for _, found := range []string{peerAddress(2), "host"} {
		n.connectSurvivors(t.Context())
		want := map[kv.NodeID]string{2: found, 3: "contact", 4: peerAddress(4)}
		if dialed := n.network.takeDialed(); dialed != "host,seed" || !reflect.DeepEqual(n.network.addresses, want) {
			t.Errorf("dialed %q and set the addresses %v, want %v", dialed, n.network.addresses, want)
		}
	}
}

// recoveryOfTwo runs node 1 through a recovery. Node 2 has one key in each bucket, and node 3 is lost.
type recoveryOfTwo struct {
	*testNode
	store     *damagedStore
	progress  atomic.Pointer[progress] // The response of node 2 to a poll
	inventory *disaster.Inventory      // Of node 2
	result    chan error               // Of Run
}

func newRecoveryOfTwo(t *testing.T, s state) *recoveryOfTwo {
	top := newTopology(t)
	s.Request = requestOf(1, 1, 2)
	r := &recoveryOfTwo{testNode: newNode(t, 1, top, s).saveTopology().addPeers(2), store: newDamagedStore(t)}
	other := newEngine(t)
	for b := range uint64(numBuckets) {
		put(t, other, b<<60, "key", strongValue(1, 1, "value"))
	}
	scan, err := r.scanStore(t.Context(), other)
	must(t, err)
	r.inventory = &disaster.Inventory{Node: 2, Topology: top.Encode(), Buckets: scan.buckets}
	r.peers[2].records.Serve(other, numBuckets, s.Request.ID)
	r.progress.Store(&progress{})
	pollMethod.Handle(r.peers[2].Endpoint, func(kv.NodeID, poll) (*progress, error) {
		return r.progress.Load(), nil
	})
	return r
}

// start calls Run in the background.
func (r *recoveryOfTwo) start() {
	r.result = make(chan error, 1)
	go func() { r.result <- r.Run(r.ctx, r.store) }()
	r.respond(*r.progress.Load())
}

// respond changes the progress of node 2, and gives node 1 the time to react.
func (r *recoveryOfTwo) respond(p progress) {
	r.progress.Store(&p)
	synctest.Sleep(2*pollInterval + time.Millisecond)
}

// No record is merged before all survivors have taken their inventories, and no node commits before all have merged.
func TestRunTakesItsStepsInOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecoveryOfTwo(t, state{})
		expect := func(hasMerged, isCommitted bool) {
			t.Helper()
			s, items := r.journal(), r.store.Stats().Items
			if s.Inventory == nil || s.hasMerged() != hasMerged || s.Committed != isCommitted {
				t.Fatalf("the journal has %+v", s)
			}
			if (items > 0) != hasMerged || items == numBuckets { // Node 2 merges the other buckets.
				t.Fatalf("the store has %d keys", items)
			}
		}
		r.network.isPartitioned.Store(true)
		r.start()
		expect(false, false)
		r.checkPhase("opening the store", "reading the store", "0002 to respond")
		if r.network.addresses[2] != peerAddress(2) {
			t.Error("node 2 was not dialed")
		}
		r.network.isPartitioned.Store(false)
		r.respond(progress{Obstacle: &api.NextStep{Text: "free some space"}})
		expect(false, false)
		r.checkPhase("0002 to read its store")
		if step := r.NextStep(); step.Text != "free some space" {
			t.Errorf("the next step is %+v", step)
		}
		r.respond(progress{Inventory: r.inventory})
		expect(true, false)
		r.checkPhase("merging")
		r.respond(progress{})
		if phases := strings.Join(r.phases, "\n"); strings.Contains(phases, "read its store") {
			t.Errorf("the phases after the merge are %q", phases)
		}
		r.checkPhase("0002 to merge its buckets")
		r.respond(progress{Merged: true})
		expect(true, true)
		if err := <-r.result; !errors.Is(err, context.Canceled) || r.interruptions() != restarts {
			t.Errorf("Run returned %v, and the interruptions are %q", err, r.interruptions())
		}
		next, err := topology.Decode(r.journal().Outcome.Topology)
		if err != nil || next.Recovery.ID != r.pending.ID || len(next.Nodes) != 2 {
			t.Errorf("the outcome has a wrong topology: %v", err)
		}
	})
}

// After a restart, a node keeps its inventory and its outcome, and serves its records to the other survivors.
func TestRunResumesAfterRestart(t *testing.T) {
	for name, done := range map[string]*outcome{"inventory": nil, "merged": {Request: requestOf(1, 1, 2)}} {
		runInBubble(t, name, func(t *testing.T) {
			inv := &disaster.Inventory{Node: 1, Buckets: map[kv.Bucket]disaster.Summary{}}
			r := newRecoveryOfTwo(t, state{Inventory: inv, Outcome: done})
			r.progress.Store(&progress{Inventory: r.inventory})
			r.start()
			if s := r.journal(); s.Inventory != inv || !s.hasMerged() || (done != nil && s.Outcome != done) {
				t.Errorf("the journal has %+v", s)
			}
			read := message{action: actionRead, requestID: r.pending.ID}
			_, err := r.Records.handle(peertest.Caller, read.encode())
			must(t, err)
		})
	}
}

// A step that fails or is interrupted leaves no outcome and no commit. Run returns only errors of its own node early.
func TestRunDoesNotFinishAfterFailure(t *testing.T) {
	const keepsRunning = "context canceled"
	for name, c := range map[string]struct {
		setup   func(*recoveryOfTwo)
		wantErr string
	}{
		"store does not open": {func(r *recoveryOfTwo) { r.store.openErr = errInjected }, errInjected.Error()},
		"store is unreadable": {func(r *recoveryOfTwo) { r.store.scanErr = errInjected }, errInjected.Error()},
		"journal fails":       {func(r *recoveryOfTwo) { r.breakJournal() }, journalError},
		"invalid inventory":   {func(r *recoveryOfTwo) { r.inventory.Topology = []byte("x") }, "plan the recovery"},
		"no inventory":        {func(r *recoveryOfTwo) { r.inventory = nil }, keepsRunning},
		"merge fails":         {func(r *recoveryOfTwo) { r.peers[2].records.Close() }, keepsRunning},
		"request is replaced": {func(r *recoveryOfTwo) { r.cfg.Journal.state.Request = requestOf(2, 1) }, keepsRunning},
	} {
		runInBubble(t, name, func(t *testing.T) {
			r := newRecoveryOfTwo(t, state{})
			c.setup(r)
			r.progress.Store(&progress{Inventory: r.inventory, Merged: true})
			var isPolling atomic.Int64
			r.cfg.Address = func() string {
				isPolling.Add(1)
				defer isPolling.Add(-1)
				time.Sleep(time.Second)
				return peerAddress(1)
			}
			ctx, cancel := context.WithCancel(t.Context())
			defer time.AfterFunc(2500*time.Millisecond, cancel).Stop()
			checkError(t, r.Run(ctx, r.store), c.wantErr)
			if (ctx.Err() != nil) != (c.wantErr == keepsRunning) || isPolling.Load() != 0 {
				t.Errorf("Run returned with the context's error %v and %d running polls", ctx.Err(), isPolling.Load())
			}
			if s := r.journal(); s.Outcome != nil || s.Committed || r.interruptions() != "" {
				t.Errorf("the journal has %+v, and the interruptions are %q", s, r.interruptions())
			}
		})
	}
}

func TestRunFollowsCancellation(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRecoveryOfTwo(t, state{})
		r.start()
		r.respond(progress{Cancelled: true})
		if r.LastCancelled() != 1 || r.interruptions() != restarts {
			t.Errorf("the journal has %+v, and the interruptions are %q", r.journal(), r.interruptions())
		}
	})
}
