package sim_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/test/sim"
)

// newKeys returns n records at ballot b.
func newKeys(n int, b kv.Ballot) (all []store.Entry) {
	for i := range n {
		r := store.Record{Ballot: b, Promise: b, Epoch: 1, Item: kv.Item{Value: []byte("v"), CAS: uint64(b)}}
		all = append(all, store.Entry{Hash: uint64(i), Key: fmt.Append(nil, i), Record: r})
	}
	return all
}

// An acknowledged bulk write survives a crash. Of an unacknowledged one, any subset may survive.
// Acknowledged overwrites of its records survive too.
func TestCrashDuringBulkWrite(t *testing.T) {
	const keys, first, second, other = 40, 1 << 20, 2 << 20, "other"
	complete, partial, overtaken := 0, 0, 0
	for seed := range uint64(200) {
		synctest.Test(t, func(t *testing.T) {
			disk := &sim.Disk{}
			e := sim.Open(disk, seed, nil)
			bulkDone, overwritesDone, otherDone := make(writeResults, 1), make(writeResults, keys), make(writeResults, 1)
			all := newKeys(keys, first)
			if skipped := e.WriteNew(0, all, nil, &store.Write{Callback: bulkDone}); len(skipped) > 0 {
				t.Fatal(skipped)
			}
			for i := range all[:keys/2] {
				x := &all[i]
				r := x.Record
				r.Ballot, r.Promise = second, second
				e.Write(&store.Write{Hash: x.Hash, Key: x.Key, ExpectedBallot: first, ExpectedPromise: first, Record: r, Callback: overwritesDone})
			}
			e.Write(&store.Write{Hash: keys, Key: []byte(other), Record: all[0].Record, Callback: otherDone})
			if f, err := e.Head(0, 0, all[0].Key); err != nil || !f.Unsynced {
				t.Errorf("Head right after the write = %+v, %v, want Unsynced", f, err)
			}
			time.Sleep(time.Duration(seed) * 30 * time.Microsecond)
			acknowledged, ackedOverwrites, otherAcked := len(bulkDone) > 0, len(overwritesDone), len(otherDone) > 0
			e.Crash()
			if err := e.Close(); err != nil {
				t.Fatal(err)
			}
			e = sim.Open(disk, seed+1, nil)
			defer func() {
				e.Crash()
				if err := e.Close(); err != nil {
					t.Error(err)
				}
			}()
			present, replaced := 0, 0
			for x, err := range e.Scan(0) {
				if err != nil {
					t.Fatal(err)
				}
				if string(x.Key) == other {
					continue
				}
				present++
				if x.Record.Ballot == second {
					replaced++
				}
			}
			if acknowledged && present < keys {
				t.Errorf("seed %d: only %d of %d acknowledged records survived", seed, present, keys)
			}
			if replaced < ackedOverwrites {
				t.Errorf("seed %d: only %d of %d acknowledged overwrites survived", seed, replaced, ackedOverwrites)
			}
			if present == keys {
				complete++
			} else {
				partial++
			}
			if otherAcked && !acknowledged {
				overtaken++
			}
		})
	}
	if complete == 0 || partial == 0 || overtaken == 0 {
		t.Errorf("got %d complete, %d partial and %d overtaken bulk writes, want some of each", complete, partial, overtaken)
	}
}

func TestWriteNewReportsSkippedRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := sim.Open(&sim.Disk{SkipSome: true}, 1, nil)
		bulkDone := make(writeResults, 1)
		all := newKeys(100, 1<<20)
		skipped := e.WriteNew(0, all, nil, &store.Write{Callback: bulkDone})
		if len(skipped) == 0 || len(skipped) > 50 {
			t.Errorf("%d records were skipped, want 1 to 50", len(skipped))
		}
		if err := <-bulkDone; err != nil {
			t.Error(err)
		}
		for _, i := range skipped {
			if f, err := e.Head(0, 0, all[i].Key); f.Record.Ballot != 0 || err != nil {
				t.Errorf("%s was written: %+v, %v", all[i].Key, f, err)
			}
		}
		e.Crash()
		if err := e.Close(); err != nil {
			t.Error(err)
		}
	})
}

func TestBarrierAndDropFollowBulkWrite(t *testing.T) {
	for seed := range uint64(50) {
		synctest.Test(t, func(t *testing.T) {
			e := sim.Open(&sim.Disk{}, seed, nil)
			bulkDone, passed := make(writeResults, 2), make(writeResults, 1)
			e.WriteNew(0, newKeys(40, 1<<20), nil, &store.Write{Callback: bulkDone})
			e.Barrier(&store.Write{Callback: passed})
			if err := <-passed; err != nil {
				t.Error(err)
			}
			if len(bulkDone) == 0 {
				t.Errorf("seed %d: a barrier did not wait", seed)
			}
			e.WriteNew(1, newKeys(40, 1<<20), nil, &store.Write{Callback: bulkDone})
			if err := e.DropBucket(1); err != nil {
				t.Fatal(err)
			}
			d := e.Durable()
			e.Crash()
			if err := e.Close(); err != nil {
				t.Error(err)
			}
			e = sim.Open(d, seed, nil)
			for x, err := range e.Scan(1) {
				t.Fatalf("seed %d: %s exists after the bucket was dropped, %v", seed, x.Key, err)
			}
			e.Crash()
			if err := e.Close(); err != nil {
				t.Error(err)
			}
		})
	}
}
