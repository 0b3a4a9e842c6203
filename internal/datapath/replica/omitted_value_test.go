package replica

import (
	"testing"
	"testing/synctest"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// A replica has the value of an accept if it stores the accept's base, or has already accepted the call.
func TestTakeValueNeedsBaseOrProposal(t *testing.T) {
	base := Version{5, 2}
	for stored, want := range map[Version]bool{base: true, {9, 3}: true, {5, 3}: false, {9, 2}: false, {7, 2}: false} {
		c := Call{Ballot: 9, Epoch: 3}
		item := kv.Item{CAS: 1, Value: []byte("v")}
		f := store.ReadResult{Record: store.Record{Ballot: stored.Ballot, Epoch: stored.Epoch, Item: item}}
		if got := c.takeValue(&f, base); got != want || want && string(c.Item.Value) != "v" {
			t.Errorf("with the stored version %v: got %t and %q", stored, got, c.Item.Value)
		}
	}
}

// A replica never gives a write the value of another version.
func TestOmittedValueMustMatchStoredVersion(t *testing.T) {
	base := Version{ballot(5), baseEpoch}
	for kind, rec := range storedKinds() {
		for _, valueOf := range []Version{base, {ballot(4), baseEpoch}, {ballot(5), baseEpoch - 1}} {
			hasValue := kind == "item" && valueOf == base
			f := newFixture(t)
			f.seed("s", rec)
			prepare := f.acceptCall("s", 9, "")
			prepare.ValueOf = valueOf
			f.expect(prepare, f.Prepare(prepare), OK, nil)
			if prepare.IsValueOmitted() != hasValue {
				t.Errorf("%s, value of %v: the prepare found %+v", kind, valueOf, prepare.Found)
			}

			f = newFixture(t)
			f.seed("s", rec)
			accept := f.acceptCall("s", 9, "old")
			accept.ValueOf, accept.Item.Value = valueOf, nil
			if hasValue {
				f.expect(accept, f.Accept(accept), OK, nil)
			} else {
				f.expect(accept, f.Accept(accept), Failed, ErrValueMissing)
			}
		}
	}
	old, touch := causalWrite(1, 5, "old"), causalTouch(9, "old")
	for _, records := range [][2]causal.Record{{causalWrite(1, 4, "older"), touch}, {old, causalWrite(1, 9, "new")}} {
		f := newFixture(t)
		f.merge("e", records[0])
		c := f.mergeCall("e", records[1], causal.MergeWrite)
		c.OmitValue(base)
		f.expect(c, f.Merge(c), Failed, ErrValueMissing)
	}
}

// An update lets its merges omit the value only if the record has that one value before and afterwards.
func TestUpdateReportsUnchangedValue(t *testing.T) {
	withRetry := causalTouch(9, "old")
	withRetry.Seen.Retries = []causal.Retry{{Attempt: 1<<8 | 1, Dot: ballot(9)}}
	tombstone := causalTouch(9, "")
	tombstone.Versions[0].Item = kv.Item{}
	for name, next := range map[string]causal.Record{
		"touch":      causalTouch(9, "old"),
		"write":      causalWrite(1, 9, "new"),
		"expiration": tombstone,
		"sibling":    causal.Merge(causalTouch(9, "old"), causalWrite(2, 9, "new")),
		"retry":      withRetry,
	} {
		f := newFixture(t)
		f.merge("e", causalWrite(1, 5, "old"))
		c := f.call("e")
		c.Causal = &CausalArgs{Mutate: func(causal.Record) (causal.Record, bool) { return next, true }}
		f.expect(c, f.Update(c), OK, nil)
		if got := c.Causal.UnchangedValue; got.IsZero() == (name == "touch") {
			t.Errorf("%s: got the unchanged value %v", name, got)
		}
	}
}

// PeekValue and PeekSize report only what they can read. PeekValue returns only the value of a strong item.
func TestPeekValueAndSize(t *testing.T) {
	for kind, rec := range storedKinds() {
		for _, fault := range []string{"", "device-bound", "corrupt", "store error"} {
			f := newFixture(t)
			f.seed("s", rec)
			f.store.isDeviceBound = fault == "device-bound"
			isCorrupt := fault == "corrupt" && kind != "none"
			if isCorrupt {
				f.record("s").damage = corruptRecord
			}
			if fault == "store error" {
				f.store.fail("Get", errDisk)
			}
			key, hash := keyOf("s")
			wantVersion, wantBuf, wantSize := Version{}, "before:", rec.Len()
			if kind == "item" && fault == "" {
				wantVersion, wantBuf = Version{ballot(5), baseEpoch}, "before:old"
			}
			if isCorrupt {
				wantSize = 0
			}
			version, buf := f.PeekValue(testBucket, hash, key, []byte("before:"))
			size, isMarked := f.PeekSize(testBucket, hash, key), f.Corrupt.Count() > 0
			if version != wantVersion || string(buf) != wantBuf || size != wantSize || isMarked != isCorrupt {
				t.Errorf("%s, %q: got %v, %q and size %d; marked: %t", kind, fault, version, buf, size, isMarked)
			}
		}
	}
}

// AttachValue reports once whether the call now has the value that it had omitted.
func TestAttachValue(t *testing.T) {
	for name, change := range map[string]func(f *fixture, r *fakeRecord){
		"unchanged":   func(*fixture, *fakeRecord) {},
		"corrupt":     func(_ *fixture, r *fakeRecord) { r.damage = corruptValue },
		"store error": func(f *fixture, _ *fakeRecord) { f.store.fail("Get", errDisk) },
		"stopped":     func(f *fixture, _ *fakeRecord) { f.StopBackgroundReads() },
		"overwritten": func(f *fixture, _ *fakeRecord) {
			f.accept("s", 7, "other")
			f.merge("e", causalWrite(1, 7, "other"))
		},
	} {
		for _, key := range []string{"s", "e"} {
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.accept("s", 5, "old")
				f.merge("e", causalWrite(1, 5, "old"))
				change(f, f.record(key))
				c := f.call(key)
				c.Ballot, c.ValueOf = ballot(9), Version{ballot(5), baseEpoch}
				item := &c.Item
				if key == "e" {
					c.Causal = new(CausalArgs)
					item = &c.Causal.Record.Item
				}
				var results []bool
				f.AttachValue(c, func(ok bool) { results = append(results, ok) })
				f.StopBackgroundReads()
				want := name == "unchanged"
				hasValue := string(item.Value) == "old"
				if len(results) != 1 || results[0] != want || want && !hasValue || !c.ValueOf.IsZero() {
					t.Errorf("%s, key %s: got %v and the value %q", name, key, results, item.Value)
				}
				if isMarked := f.Corrupt.Count() > 0; isMarked != (name == "corrupt") {
					t.Errorf("%s, key %s: marked: %t", name, key, isMarked)
				}
			})
		}
	}
}

// A slow disk cannot hold more goroutines than the limit, and the store is not closed under them.
func TestBackgroundReadsAreLimitedAndAwaited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, unblock, results := newFixture(t), make(chan struct{}), make(chan bool, maxBackgroundReads+1)
		for range cap(results) {
			f.store.before("Get", func() { <-unblock })
		}
		for range cap(results) {
			f.AttachValue(f.call("s"), func(ok bool) { results <- ok })
		}
		stopped := make(chan bool, 1)
		go func() {
			f.StopBackgroundReads()
			stopped <- true
		}()
		synctest.Wait()
		if len(results) != 1 || len(stopped) > 0 {
			t.Errorf("%d reads were refused, want 1; stopped: %t", len(results), len(stopped) > 0)
		}
		close(unblock)
		<-stopped
	})
}
