package replica

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// storedKinds returns one record of each kind that a strong key can have, all with counter 5.
func storedKinds() map[string]store.Record {
	return map[string]store.Record{
		"none":      {},
		"promise":   promiseRecord(5),
		"tombstone": strongRecord(5, ""),
		"item":      strongRecord(5, "old"),
		"leftover":  encode(causalWrite(1, 5, "old")),
	}
}

// hasBit reports whether a combination of conditions includes condition i.
func hasBit(combination, i int) bool { return combination>>i&1 == 1 }

// The observer sees only the reads of clients that find an item in a cluster with namespaces.
func TestObserverSeesReadsOfItems(t *testing.T) {
	for kind, rec := range storedKinds() {
		for combination := range 4 {
			hasNamespaces, isClient := hasBit(combination, 0), hasBit(combination, 1)
			f, observer := newFixture(t), new(accessCounter)
			f.Observer = observer
			f.seed("s", rec)
			if !hasNamespaces {
				f.setNamespaces()
			}
			c := f.call("s")
			if isClient {
				c.Access = 7
			}
			f.expect(c, f.Read(c), OK, nil)
			if want := kind == "item" && hasNamespaces && isClient; (observer.reads == 1) != want {
				t.Errorf("%s, namespaces: %t, client: %t: got %d reads", kind, hasNamespaces, isClient, observer.reads)
			}
		}
	}
}

func TestReadOmitsValueAboveLimit(t *testing.T) {
	f := newFixture(t)
	f.seed("s", strongRecord(5, "old"))
	for limit, want := range map[int]string{0: "old", 2: "", 3: "old"} {
		c := f.call("s")
		c.MaxValueLen = limit
		f.expect(c, f.Read(c), OK, nil)
		if string(c.Buf) != want || c.Found.ValueLen != 3 || c.IsValueOmitted() != (want == "") {
			t.Errorf("limit %d: got %q and %+v", limit, c.Buf, c.Found)
		}
	}
}

// A read that waits for an fsync must not use the caller's buffer, which the caller reuses in the meantime.
func TestReadOfUnsyncedRecord(t *testing.T) {
	f := newFixture(t)
	f.store.delaysSync = true
	f.store.unsynced[string(f.put("s", strongRecord(5, "old")).Key)] = true
	f.store.unsynced[string(f.put("e", encode(causalWrite(1, 5, "old"))).Key)] = true
	impatient := f.call("s")
	impatient.AllowUnsynced = true
	f.expect(impatient, f.Read(impatient), OK, nil)

	buf, read, head, fetch := make([]byte, 100), f.call("s"), f.call("e"), f.call("e")
	read.Buf, fetch.Buf = buf[:1], buf[:1]
	head.Causal, head.NoValue = new(CausalArgs), true
	if f.Read(read) || f.Read(head) || f.Fetch(fetch) {
		t.Fatal("a read completed before the fsync")
	}
	clear(buf)
	f.store.syncAll(nil)
	for c, want := range map[*Call]string{read: oldState, head: "@5", fetch: oldState} {
		if got := describe(&c.Found.Record); got != want {
			t.Errorf("key %s: got %q, want %q", c.Key, got, want)
		}
	}
}

// A conditional accept needs the stored value to be its base. The accept of a new key needs no value to be stored.
func TestConditionalAcceptNeedsItsBase(t *testing.T) {
	for kind, rec := range storedKinds() {
		hasValue := kind == "item" || kind == "tombstone"
		for _, condition := range []struct {
			isNewKey bool
			base     kv.Ballot
			isMet    bool
		}{{true, 0, !hasValue}, {false, 0, !hasValue}, {false, ballot(4), false}, {false, ballot(5), hasValue}} {
			t.Run(fmt.Sprint(kind, condition), func(t *testing.T) {
				f := newFixture(t)
				f.seed("s", rec)
				c := f.acceptCall("s", 9, "new")
				c.IsNewKey, c.IsConditional, c.Base = condition.isNewKey, !condition.isNewKey, condition.base
				status, want := Rejected, describe(&rec)
				if condition.isMet {
					status, want = OK, "new@9"
				}
				f.expect(c, f.Accept(c), status, nil)
				f.expectStored("s", want)
				f.check()
			})
		}
	}
}

// A promise stays in memory only for a new key whose absence is durable, and only if a persisted bound covers it.
// Either way the replica keeps the promise, also after a restart.
func TestVolatilePromises(t *testing.T) {
	for kind, rec := range storedKinds() {
		for missing := range 5 { // The condition that does not hold, or 0
			isEnabled, isReserved := missing != 1, missing != 2
			isSynced, isNewKey := missing != 3, missing != 4
			for _, usesPrepare := range []bool{true, false} {
				t.Run(fmt.Sprint(kind, missing, usesPrepare), func(t *testing.T) {
					f := newFixture(t)
					if isEnabled {
						f.EnableVolatilePromises(0, func(kv.Ballot) bool { return isReserved })
					}
					f.seed("s", rec)
					c := f.acceptCall("s", 9, "")
					c.IsNewKey = isNewKey
					f.store.unsynced[string(c.Key)] = !isSynced
					isVolatile := kind == "none" && (missing == 0 || !isNewKey && !usesPrepare)
					if usesPrepare {
						f.expect(c, f.Prepare(c), OK, nil)
					} else if promised := f.PromiseIfAbsent(c); promised != isVolatile {
						t.Fatalf("PromiseIfAbsent returned %t", promised)
					}
					if wrote := f.store.calls["Write"] > 0; wrote != (usesPrepare && !isVolatile) {
						t.Fatalf("the promise was written: %t", wrote)
					}
					if usesPrepare || isVolatile {
						f.expectPromise("s", 9)
						f.restart()
						f.EnableVolatilePromises(9, func(kv.Ballot) bool { return true })
						f.expectPromise("s", 9)
					}
				})
			}
		}
	}
}

// expectPromise checks that the replica rejects the ballots below a counter.
func (f *fixture) expectPromise(name string, counter uint64) {
	f.t.Helper()
	if f.PromiseIfAbsent(f.acceptCall(name, counter-1, "")) {
		f.t.Error("the replica promised a lower ballot")
	}
	for _, run := range []func(*Call) bool{f.Prepare, f.Accept} {
		c := f.acceptCall(name, counter-1, "")
		f.expect(c, run(c), Rejected, nil)
		if c.HighestBallot < ballot(counter) {
			f.t.Errorf("the rejection reports ballot %v", c.HighestBallot)
		}
	}
}

func TestPromiseIfAbsentNeedsReadableKeyInItsEpoch(t *testing.T) {
	for name, interfere := range map[string]func(*fixture){
		"store error":   func(f *fixture) { f.store.fail("Head", store.ErrFailed) },
		"corrupt":       func(f *fixture) { f.seedCorrupt("s") },
		"later epoch":   func(f *fixture) { f.flush() },
		"racing flush":  func(f *fixture) { f.store.before("Head", f.flush) },
		"purged ballot": func(f *fixture) { f.must(f.RaiseMinBallot(testBucket, ballot(9))) },
	} {
		f := newFixture(t)
		f.EnableVolatilePromises(0, func(kv.Ballot) bool { return true })
		c := f.acceptCall("s", 9, "")
		interfere(f)
		if f.PromiseIfAbsent(c) {
			t.Errorf("%s: the replica promised", name)
		}
	}
}

// The ceiling rejects the low ballots of all new keys. It therefore rises only if a promise may have been lost.
func TestCeilingStaysLowWithoutLostPromises(t *testing.T) {
	isReserved := func(kv.Ballot) bool { return true }
	f := newFixture(t)
	f.EnableVolatilePromises(0, isReserved)
	for i := range uint64(40) {
		c := f.acceptCall(fmt.Sprint("s", i), 40-i, "new")
		c.Hash = 1 // The keys share a lock
		if !f.PromiseIfAbsent(c) {
			t.Fatalf("the replica rejected key %d", i)
		}
		f.expect(c, f.Accept(c), OK, nil)
	}
}

// Drop deletes only a bucket that has moved away, and whose replicas are still those that the caller has seen.
func TestDrop(t *testing.T) {
	for name, test := range map[string]struct {
		replica   kv.Seat
		epochsAgo kv.Epoch
		storeErr  error
		want      error
	}{
		"moved":       {2, 0, nil, nil},
		"member":      {1, 0, nil, ErrReplicasChanged},
		"moved again": {2, 1, nil, ErrReplicasChanged},
		"store error": {2, 0, errDisk, errDisk},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t)
			f.accept("s", 5, "old")
			f.seedCorrupt("corrupt")
			f.setReplicas(test.replica)
			f.store.fail("DropBucket", test.storeErr)
			if test.storeErr != nil { // The drop may have removed some records
				f.store.after("DropBucket", func() { delete(f.store.records, string(f.record("corrupt").Key)) })
			}
			err := f.Drop(testBucket, f.route().ChangedEpoch-test.epochsAgo)
			if !errors.Is(err, test.want) || (len(f.store.records) == 0) != (err == nil) {
				t.Fatalf("got %v and %d records, want %v", err, len(f.store.records), test.want)
			}
			if got := f.HasFormerCopy(testBucket); got != (err != nil && test.replica != 1) {
				t.Errorf("HasFormerCopy returned %t", got)
			}
			if isMarked := f.Corrupt.Count() > 0 || len(f.Corrupt.detectedAt) > 0; isMarked != (err != nil) {
				t.Errorf("the corrupt key is still marked: %t", isMarked)
			}
			f.setReplicas(1)
			f.accept("s", 9, "new")
			f.check()
			if needsScan := f.Trees.NeedsRebuild(testBucket); needsScan != (test.storeErr != nil) {
				t.Errorf("the bucket needs a scan: %t", needsScan)
			}
		})
	}
}

// A bucket can return to a node during its drop. The drop would then delete what the node has acknowledged.
func TestDropRejectsCallsUntilItEnds(t *testing.T) {
	f := newFixture(t)
	f.setReplicas(2)
	f.store.before("DropBucket", func() {
		f.setReplicas(1)
		c := f.acceptCall("s", 5, "new")
		f.expect(c, f.Accept(c), Failed, errDropping)
		if err := f.RaiseMinBallot(testBucket, ballot(3)); !errors.Is(err, errDropping) {
			t.Errorf("raising the minimum ballot: got %v", err)
		}
	})
	f.must(f.Drop(testBucket, f.route().ChangedEpoch))
	f.accept("s", 5, "new")
}

// A write that was admitted before a drop must not outlive it. A hint store admits writes in every epoch.
func TestDropWaitsForAdmittedWrites(t *testing.T) {
	for _, isHintStore := range []bool{false, true} {
		f := newFixture(t)
		if isHintStore {
			f.becomeHintStore(100)
		}
		for round := range 2 {
			if !isHintStore {
				f.setReplicas(1)
			}
			var drop sync.WaitGroup
			f.store.before("Write", func() {
				if !isHintStore {
					f.setReplicas(2)
				}
				startAndYield(&drop, func() {
					if err := f.Drop(testBucket, f.route().ChangedEpoch); err != nil {
						t.Error(err)
					}
				})
			})
			f.merge("e", causalWrite(1, 5, "old"))
			drop.Wait()
			if len(f.store.records) > 0 {
				t.Errorf("hint store: %t: the write has outlived drop %d", isHintStore, round)
			}
		}
	}
}

// The checks of the write path panic if an acceptor breaks a promise, and only then.
func TestInvariantChecks(t *testing.T) {
	panics := func(run func()) (panicked bool) {
		defer func() { panicked = recover() != nil }()
		run()
		return false
	}
	state := func(accepted, promised uint64) store.Record {
		return store.Record{Ballot: ballot(accepted), Promise: ballot(promised)}
	}
	eventual := encode(causalWrite(1, 7, "v"))
	for i, test := range []struct {
		old, next        store.Record
		isLocked, isSafe bool
	}{
		{state(5, 7), state(7, 7), true, true},
		{state(5, 7), state(7, 7), false, false},
		{state(5, 7), state(5, 8), true, true},
		{state(5, 7), state(5, 6), true, false},
		{state(5, 7), state(6, 7), true, false},
		{state(5, 5+kv.Stride), state(6, 6+kv.Stride), true, true},
		{eventual, state(1, 1), true, true},
		{state(9, 9), eventual, true, true},
	} {
		var l keyLock
		if test.isLocked {
			l.Lock()
		}
		old := store.ReadResult{Record: test.old, CausalMetaLen: len(test.old.CausalMeta)}
		if panics(func() { checkWrite(new(Call), &l, &old, &test.next) }) == test.isSafe {
			t.Errorf("write %d: want a panic: %t", i, !test.isSafe)
		}
	}
	for combination := range 16 {
		stored, c := store.ReadResult{Record: state(5, 5)}, Call{Ballot: ballot(5 + uint64(combination&1))}
		stored.CausalMetaLen = combination & 2
		c.Item.CAS, c.Item.Expiry = uint64(combination&4), int64(combination&8)
		isSecondValue := combination&3 == 0 && combination > 0
		if panics(func() { checkRepeatedBallot(&c, &stored) }) != isSecondValue {
			t.Errorf("combination %04b: want a panic: %t", combination, isSecondValue)
		}
	}
}
