package replica

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
)

// The tests in this file run every kind of call, locally and from another node, against one kind of fault.

// oldState describes the records of the strong key "s" and of the always-writable key "e" before an operation.
const oldState = "old@5"

// operation is a call that succeeds if nothing interferes.
type operation struct {
	name   string
	key    string
	fill   func(*Call)
	run    func(*Local, *Call) bool  // Nil if the call comes from another node
	send   func(*Remote, *Call) bool // Nil if the call is only local
	result string                    // Describes the record afterwards
}

func (op *operation) is(names ...string) bool { return slices.Contains(names, op.name) }

func (op *operation) isRead() bool { return op.result == oldState }

func (op *operation) call(f *fixture) *Call {
	c := f.call(op.key)
	op.fill(c)
	return c
}

func (op *operation) start(f *fixture, c *Call) bool {
	if op.run == nil {
		return op.send(connect(&Server{Replica: f.Local}), c)
	}
	return op.run(f.Local, c)
}

func (op *operation) expect(f *fixture, status Status, err error) *Call {
	f.t.Helper()
	c := op.call(f)
	f.expect(c, op.start(f, c), status, err)
	return c
}

func strongOperations() []operation {
	oldVersion := Version{ballot(5), baseEpoch}
	propose := func(value string, more func(*Call)) func(*Call) {
		return func(c *Call) {
			c.Ballot, c.Item, c.RecordEpoch = ballot(9), strongRecord(9, value).Item, c.Epoch
			more(c)
		}
	}
	plain := func(*Call) {}
	omitValue := func(c *Call) { c.ValueOf, c.Item.Value = oldVersion, nil }
	condition := func(c *Call) { c.IsConditional, c.Base = true, ballot(5) }
	const promised = oldState + ", promise 9"
	return []operation{
		{"read", "s", plain, (*Local).Read, (*Remote).Read, oldState},
		{"head", "s", func(c *Call) { c.NoValue = true }, (*Local).Read, (*Remote).Read, oldState},
		{"prepare", "s", propose("", plain), (*Local).Prepare, (*Remote).Prepare, promised},
		{"prepare without value", "s", propose("", omitValue), (*Local).Prepare, (*Remote).Prepare, promised},
		{"accept", "s", propose("new", plain), (*Local).Accept, (*Remote).Accept, "new@9"},
		{"delete", "s", propose("", plain), (*Local).Accept, (*Remote).Accept, "@9"},
		{"accept without value", "s", propose("old", omitValue), (*Local).Accept, (*Remote).Accept, "old@9"},
		{"conditional accept", "s", propose("new", condition), (*Local).Accept, nil, "new@9"},
		{"install", "s", propose("new", plain), (*Local).Install, nil, "new@9"},
	}
}

func causalOperations() []operation {
	write, touch := causalWrite(1, 9, "new"), causalTouch(9, "old")
	update := func(next causal.Record, replaceCorrupt bool) func(*Call) {
		return func(c *Call) {
			mutate := func(causal.Record) (causal.Record, bool) { return next, true }
			c.Causal = &CausalArgs{Mutate: mutate, ReplaceCorrupt: replaceCorrupt}
			c.Causal.Reason = causal.MergeRepair // An update ignores it
		}
	}
	merge := func(reason causal.MergeReason) func(*Call) {
		return func(c *Call) { c.Causal = &CausalArgs{Record: encode(write), Reason: reason} }
	}
	mergeTouch := func(c *Call) {
		c.Causal = &CausalArgs{Record: encode(touch)}
		c.OmitValue(Version{ballot(5), baseEpoch})
	}
	return []operation{
		{"fetch", "e", func(c *Call) { c.Causal = new(CausalArgs) }, (*Local).Fetch, (*Remote).Fetch, oldState},
		{"update", "e", update(write, false), (*Local).Update, nil, "new@9"},
		{"restore", "e", update(write, true), (*Local).Update, nil, "new@9"},
		{"touch", "e", update(touch, false), (*Local).Update, nil, "old@9"},
		{"merge", "e", merge(causal.MergeWrite), (*Local).Merge, (*Remote).Merge, "new@9"},
		{"merge without value", "e", mergeTouch, (*Local).Merge, (*Remote).Merge, "old@9"},
		{"handoff", "e", merge(causal.MergeHandoff), (*Local).Merge, (*Remote).Merge, "new@9"},
		{"repair", "e", merge(causal.MergeRepair), (*Local).Install, (*Remote).Merge, "new@9"},
	}
}

// forEachOperation runs a subtest with a new replica for each operation, and then checks that replica.
func forEachOperation(t *testing.T, scenario string, test func(f *fixture, op *operation)) {
	for _, op := range slices.Concat(strongOperations(), causalOperations()) {
		for _, isRemote := range []bool{false, true} {
			if isRemote {
				op.run = nil
			}
			if isRemote && op.send == nil {
				continue
			}
			t.Run(fmt.Sprintf("%s/%s/remote=%t", scenario, op.name, isRemote), func(t *testing.T) {
				f := newFixture(t)
				if op.key == "s" {
					f.seed("s", strongRecord(5, "old"))
				} else {
					f.seed("e", encode(causalWrite(1, 5, "old")))
				}
				test(f, &op)
				f.check()
			})
		}
	}
}

type accessCounter struct{ reads, writes int }

func (o *accessCounter) OnRead(uint64, []byte) { o.reads++ }

func (o *accessCounter) OnWrite(kv.Bucket, uint64, []byte, store.Record) { o.writes++ }

// A call returns the record and the bounds that it found. The observer sees each new version once.
func TestCallsReturnAndChangeRecords(t *testing.T) {
	forEachOperation(t, "intact", func(f *fixture, op *operation) {
		observer, watermark := new(accessCounter), kv.Watermark{Counter: 2, Seat: 1}
		f.Observer = observer
		f.must(f.RaiseMinBallot(testBucket, ballot(3)))
		if op.is("fetch") {
			f.must(f.SetWatermark(testBucket, watermark))
		}
		c := op.call(f)
		c.Buf = []byte("before:")
		f.expect(c, op.start(f, c), OK, nil)
		f.expectStored(op.key, op.result)

		isPrepare := op.is("prepare", "prepare without value")
		found := map[string]string{
			"read": oldState, "fetch": oldState, "prepare": oldState, "head": "@5", "prepare without value": "@5",
		}[op.name]
		if got := describe(&c.Found.Record); found != "" && got != found {
			f.t.Errorf("found %q, want %q", got, found)
		}
		if op.is("read", "prepare") && string(c.Buf) != "before:old" {
			f.t.Errorf("the buffer holds %q", c.Buf)
		}
		if isPrepare && c.MinBallot != ballot(3) || op.is("fetch") && c.Causal.Watermark != watermark {
			f.t.Errorf("got the minimum ballot %v and the arguments %+v", c.MinBallot, c.Causal)
		}
		want := accessCounter{writes: 1}
		if op.isRead() || isPrepare {
			want.writes = 0
		}
		if *observer != want || f.MissedWrites() != 0 || f.completed.Load() != 0 {
			f.t.Errorf("got %+v, %d missed writes, %d completions", *observer, f.MissedWrites(), f.completed.Load())
		}
		if isForced := f.store.forcedSyncs > 0; isForced != op.is("handoff") {
			f.t.Errorf("the call forced an fsync: %t", isForced)
		}
	})
}

// A call completes once, after the last fsync that it depends on. If that fails, a write is in doubt.
// A duplicate changes nothing, but must wait for the fsync of the original.
func TestCallsCompleteOnceDurable(t *testing.T) {
	for _, syncErr := range []error{nil, store.ErrFailed} {
		forEachOperation(t, fmt.Sprint(syncErr), func(f *fixture, op *operation) {
			f.store.delaysSync = true
			f.store.unsynced[string(f.record(op.key).Key)] = true
			calls := []*Call{op.call(f)}
			if op.is("accept", "delete", "conditional accept", "merge", "handoff", "repair") {
				calls = append(calls, op.call(f))
			}
			for _, c := range calls {
				if op.start(f, c) {
					f.t.Fatalf("the call completed before the fsync with status %d: %v", c.Status, c.Err)
				}
			}
			for len(f.store.pending) > 1 {
				f.store.syncNext(syncErr)
			}
			early := int(f.completed.Load())
			f.store.syncNext(syncErr)
			if total := int(f.completed.Load()); early != len(calls)-1 || total != len(calls) {
				f.t.Errorf("%d of %d calls completed before the last fsync, and %d in all", early, len(calls), total)
			}
			want := OK
			if syncErr != nil {
				want = Unknown
			}
			if syncErr != nil && op.isRead() {
				want = Failed
			}
			for _, c := range calls {
				f.expect(c, c.Done == f, want, syncErr)
			}
			f.expectStored(op.key, op.result)
		})
	}
}

// A call that the store fails has no effect, and can be repeated. It retries only after a conflict, and not forever.
func TestCallsReportStoreErrors(t *testing.T) {
	for _, fault := range []struct {
		method string
		err    error
		count  int
		status Status
	}{
		{"Get", store.ErrFailed, 1, Failed},
		{"Head", store.ErrFailed, 1, Failed},
		{"Write", store.ErrBusy, 1, Failed},
		{"Write", store.ErrFailed, 1, Unknown},
		{"Write", store.ErrConflict, 1, OK},
		{"Write", store.ErrConflict, 100, Failed},
		{"Barrier", store.ErrFailed, 1, Unknown},
	} {
		forEachOperation(t, fmt.Sprint(fault), func(f *fixture, op *operation) {
			f.store.fail(fault.method, slices.Repeat([]error{fault.err}, fault.count)...)
			c := op.call(f)
			isDone := op.start(f, c)
			if f.store.calls[fault.method] == 0 || fault.status == OK {
				f.expect(c, isDone, OK, nil)
				f.expectStored(op.key, op.result)
				return
			}
			f.expect(c, isDone && c.Done == f, fault.status, fault.err)
			if fault.method != "Barrier" {
				f.expectStored(op.key, oldState)
			}
			if isMissed := f.MissedWrites() > 0; isMissed != (fault.method == "Write" && op.key == "e") {
				f.t.Errorf("got %d missed writes", f.MissedWrites())
			}
			f.expectMarked()
			f.check()
			clear(f.store.faults)
			op.expect(f, OK, nil)
			f.expectStored(op.key, op.result)
		})
	}
}

// A full store has reserved space for deletes, for touches, and for the Paxos phases that ask for it.
func TestCallsOnFullStore(t *testing.T) {
	for _, isReserved := range []bool{false, true} {
		forEachOperation(t, fmt.Sprint("reserved=", isReserved), func(f *fixture, op *operation) {
			f.store.stats.Full = true
			c := op.call(f)
			c.Reserved = isReserved && op.key == "s"
			isDone := op.start(f, c)
			if op.isRead() || c.Reserved || op.is("delete", "touch", "merge without value") {
				f.expect(c, isDone, OK, nil)
			} else {
				f.expect(c, isDone, Failed, store.ErrFull)
			}
		})
	}
}

// A replica serves a bucket only in the bucket's epoch, and only while it is a member.
func TestCallsAreFenced(t *testing.T) {
	for scenario, change := range map[string]func(*fixture, *Call){
		"older epoch": func(f *fixture, _ *Call) { f.setReplicas(1) },
		"newer epoch": func(_ *fixture, c *Call) { c.Epoch++ },
		"no member":   func(f *fixture, c *Call) { f.setReplicas(2); c.Epoch = f.route().Epoch },
	} {
		forEachOperation(t, scenario, func(f *fixture, op *operation) {
			c := op.call(f)
			change(f, c)
			f.expect(c, op.start(f, c), Fenced, nil)
			if c.Epoch != f.route().Epoch || f.Stats().Fenced != 1 {
				f.t.Errorf("the response has epoch %d, and the replica counts %+v", c.Epoch, f.Stats())
			}
			f.expectStored(op.key, oldState)
		})
	}
}

// The epoch can change after a call's admission. Only a call that would rely on the absence of a strong key is fenced.
func TestEpochChangeDuringLookup(t *testing.T) {
	for _, isPurged := range []bool{false, true} {
		forEachOperation(t, fmt.Sprint("purged=", isPurged), func(f *fixture, op *operation) {
			change := sync.OnceFunc(func() {
				f.flush()
				if isPurged { // As the sweeper does, without the key lock
					delete(f.store.records, string(f.record(op.key).Key))
					f.Trees.buckets[testBucket].invalidate()
				}
			})
			f.store.before("Get", change)
			f.store.before("Head", change)
			switch {
			case isPurged && op.is("read", "head", "prepare", "prepare without value", "conditional accept"):
				op.expect(f, Fenced, nil)
			case isPurged && op.is("accept without value", "merge without value"):
				op.expect(f, Failed, ErrValueMissing)
			default:
				op.expect(f, OK, nil)
			}
		})
	}
}

// A mode change blocks all writes. Afterwards a new write of the old mode fails, and a copy of an old record
// succeeds without effect.
func TestCallsRespectConsistencyMode(t *testing.T) {
	changing := func(ns topology.Namespace, r, w int) topology.Namespace {
		ns.Change = &topology.ModeChange{R: r, W: w, Deadline: 1}
		return ns
	}
	forEachOperation(t, "changing", func(f *fixture, op *operation) {
		if op.key == "s" {
			f.setNamespaces(changing(strongNamespace("s"), 1, 1))
		} else {
			f.setNamespaces(changing(eventualNamespace("e"), 2, 2))
		}
		if op.isRead() {
			op.expect(f, OK, nil)
		} else {
			op.expect(f, Failed, ErrModeChanging)
		}
		f.expectStored(op.key, oldState)
	})
	forEachOperation(t, "changed", func(f *fixture, op *operation) {
		if op.key == "s" {
			f.setNamespaces(eventualNamespace("s"))
		} else {
			f.setNamespaces()
		}
		if op.isRead() || op.is("install", "handoff", "repair") {
			op.expect(f, OK, nil)
		} else {
			op.expect(f, Failed, errWrongMode)
		}
		f.expectStored(op.key, oldState)
	})
}

// A corrupt record is never served, and stays marked until it is replaced. An unreadable strong record can be
// replaced only in a later epoch, by a write that needs nothing from it.
func TestCallsOnCorruptRecords(t *testing.T) {
	const overwrites = "accept,delete,install,"
	const needNoValue = overwrites + "conditional accept,head,"
	for _, state := range []struct {
		name                   string
		damage                 damage
		isMarked, isLaterEpoch bool
		succeed                string // The operations that succeed, or "all"
		lacksValue             bool   // An accept without a value is asked to send it
	}{
		{"record", corruptRecord, false, false, "restore", false},
		{"marked record", corruptRecord, true, false, "restore", false},
		{"record in a later epoch", corruptRecord, true, true, overwrites + "restore", true},
		{"value", corruptValue, false, false, needNoValue + "restore", false},
		{"marked value", corruptValue, true, false, needNoValue + "restore", true},
		{"marked value in the cache", corruptButCached, true, false, "all", true},
		{"other key", intact, false, false, "all", false},
	} {
		forEachOperation(t, state.name, func(f *fixture, op *operation) {
			f.seedCorrupt("other")
			f.record(op.key).damage = state.damage
			if state.isMarked {
				f.Corrupt.markKey(testBucket, f.record(op.key).Key, baseEpoch)
			}
			if state.isLaterEpoch {
				f.setReplicas(1)
			}
			var err error
			switch {
			case state.lacksValue && op.is("accept without value"):
				err = ErrValueMissing
			case state.succeed != "all" && !op.is(strings.Split(state.succeed, ",")...):
				err = store.ErrCorrupt
			}
			status, result := OK, op.result
			if err != nil {
				status, result = Failed, oldState
			}
			op.expect(f, status, err)
			f.expectStored(op.key, result)

			isReplaced := result != oldState
			if isReplaced && f.record(op.key).damage != intact {
				f.t.Error("the write has kept the corrupt value")
			}
			want := []string{"other"}
			if !isReplaced && (state.isMarked || errors.Is(err, store.ErrCorrupt)) {
				want = append(want, op.key)
			}
			slices.Sort(want)
			f.expectMarked(want...)
			isRestored := op.is("restore") && state.damage >= corruptValue ||
				isReplaced && state.isMarked && op.is(strings.Split(needNoValue, ",")...)
			if n := f.Corrupt.RestoredCount(); (n == 1) != isRestored {
				f.t.Errorf("got %d restored records", n)
			}
		})
	}
}
