package storetest

import (
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"sync"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

// This file holds the conformance tests of pending and concurrent writes.

// A write is visible immediately, and durable after a barrier.
func testUnsynced(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	d := make(completions, 1000)
	k := []byte("k")
	for n := uint64(1); n <= 200; n++ {
		e.Write(newWrite(0, k, ballotN(n-1), newItem(ballotN(n), fmt.Sprint(n)), d))
		f, _, err := e.Get(0, hashOf(k), k, nil, store.NoAccess)
		if err != nil {
			t.Fatal(err)
		}
		if dd := diffRecords(f.Record, newItem(ballotN(n), fmt.Sprint(n))); dd != "" {
			t.Fatalf("a write is not seen when Write has returned: %s", dd)
		}
		if n%10 == 0 {
			if n%20 == 0 {
				awaitBarrier(t, e)
			} else {
				runBarrier(t, e, &store.Write{Hash: hashOf(k), Key: k})
			}
			f, _, err = e.Get(0, hashOf(k), k, nil, store.NoAccess)
			if err != nil {
				t.Fatal(err)
			}
			if f.Unsynced {
				t.Fatal("still unsynced after a barrier")
			}
		}
	}
	for range 200 {
		if w := <-d; w.Err != nil {
			t.Fatalf("write at %v: %v", w.Record.Ballot, w.Err)
		}
	}
}

// Writes to one key can be pipelined, and they complete in order.
func testOrder(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	const writes = 500
	d := make(completions, 2*writes)
	k := []byte("k")
	for n := uint64(1); n <= writes; n++ {
		e.Write(newWrite(0, k, ballotN(n-1), newItem(ballotN(n), fmt.Sprint(n)), d))
	}
	for n := uint64(1); n <= writes; n++ {
		w := <-d
		if w.Err != nil {
			t.Fatalf("write at %v: %v", w.Record.Ballot, w.Err)
		}
		if w.Record.Ballot != ballotN(n) {
			t.Fatalf("write at %v ended before that at %v", w.Record.Ballot, ballotN(n))
		}
	}
	awaitBarrier(t, e)
	if len(d) != 0 {
		t.Errorf("WriteDone was called %d extra times", len(d))
	}
	checkRecord(t, e, 0, k, newItem(ballotN(writes), fmt.Sprint(writes)))
}

// Concurrent read-modify-write loops lose no update.
func testCounters(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	const (
		workers = 8
		keys    = 3
		rounds  = 60
	)
	errs := make(chan error, workers)
	for worker := range workers {
		go func() { errs <- incrementKeys(e, kv.Seat(worker+1), keys, rounds) }()
	}
	for range workers {
		if err := <-errs; err != nil {
			t.Fatal(err)
		}
	}
	for k := range keys {
		r := mustGet(t, e, 7, keyN(k))
		if n := binary.LittleEndian.Uint64(r.Item.Value); n != workers*rounds {
			t.Errorf("key %d counted to %d, want %d", k, n, workers*rounds)
		}
	}
}

// incrementKeys adds 1 to each of the keys, rounds times.
func incrementKeys(e store.Engine, seat kv.Seat, keys, rounds int) error {
	var dst []byte
	for i := range keys * rounds {
		key := keyN(i % keys)
		for {
			f, out, err := e.Get(7, hashOf(key), key, dst[:0], store.NoAccess)
			if err != nil {
				return err
			}
			dst = out
			n := uint64(0)
			if f.Record.Ballot != 0 {
				n = binary.LittleEndian.Uint64(f.Record.Item.Value)
			}
			next := kv.MakeBallot(f.Record.Ballot.Counter()+1, seat)
			r := newItem(next, "")
			// Vary the length, so that the engine relocates values.
			r.Item.Value = binary.LittleEndian.AppendUint64(nil, n+1)
			r.Item.Value = append(r.Item.Value, make([]byte, n%5*50)...)
			err = tryWrite(e, newWrite(7, key, f.Record.Ballot, r, nil))
			if err == nil {
				break
			}
			if !errors.Is(err, store.ErrConflict) {
				return err
			}
		}
	}
	return nil
}

// testRaces runs all operations concurrently. It relies on the race detector and on checks for torn
// records.
func testRaces(t *testing.T, open OpenFunc) {
	e := openEngine(t, open, Options{})
	const workers, rounds, keys = 6, 150, 40
	var wg sync.WaitGroup
	for worker := range workers {
		wg.Go(func() {
			rng := rand.New(rand.NewPCG(uint64(worker), 1))
			for i := range rounds {
				if err := raceStep(e, rng, kv.Seat(worker+1), uint64(i+1), keys); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	wg.Wait()
	var items, tombs, promises, bytes int64
	for b := range kv.Bucket(2) {
		for en, err := range e.Scan(b) {
			if err != nil {
				t.Fatal(err)
			}
			switch en.Record.Kind() {
			case store.KindTombstone:
				tombs++
				continue
			case store.KindPromise:
				promises++
				continue
			}
			items++
			bytes += int64(len(en.Key) + en.Record.Len())
		}
	}
	if s := e.Stats(); s.Items != items || s.Tombstones != tombs || s.Promises != promises || s.Bytes != bytes {
		t.Errorf("counts are %+v; a scan finds %d items, %d tombstones, %d promises, %d bytes",
			s, items, tombs, promises, bytes)
	}
}

// raceStep runs one random operation. Each value repeats its key, which exposes torn records.
func raceStep(e store.Engine, rng *rand.Rand, seat kv.Seat, n uint64, keys int) error {
	b := kv.Bucket(rng.IntN(2))
	key := keyN(rng.IntN(keys))
	check := func(key []byte, r store.Record) error {
		for i, c := range r.Item.Value {
			if c != key[i%len(key)] {
				return fmt.Errorf("key %s has the value %s", quoteBytes(key), quoteBytes(r.Item.Value))
			}
		}
		return nil
	}
	f, _, err := e.Get(b, hashOf(key), key, nil, store.AccessTime(n))
	if err != nil {
		return err
	}
	if err := check(key, f.Record); err != nil {
		return err
	}
	next := kv.MakeBallot(f.Record.Promise.Counter()+n, seat)
	switch rng.IntN(13) {
	case 0:
		err = tryWrite(e, newOverwrite(b, key, f.Record, newTombstone(next)))
	case 12:
		promised := f.Record
		promised.Promise = next
		err = tryWrite(e, newOverwrite(b, key, f.Record, promised))
	case 1:
		err = Purge(e, b, hashOf(key), key, f.Record.Ballot)
	case 2:
		for en, err := range e.Scan(b) {
			if err != nil {
				return err
			}
			if err := check(en.Key, en.Record); err != nil {
				return err
			}
		}
	case 3:
		s, err := e.Snapshot(b)
		if err != nil {
			return err
		}
		for en, err := range s.All() {
			if err != nil {
				return errors.Join(err, s.Close())
			}
			if err := check(en.Key, en.Record); err != nil {
				return errors.Join(err, s.Close())
			}
		}
		return s.Close()
	case 4:
		e.Stats()
		e.MinBallot(b)
		if rng.IntN(8) == 0 {
			return e.DropBucket(b)
		}
	default:
		r := newItem(next, "")
		for range rng.IntN(1 << rng.IntN(12)) {
			r.Item.Value = append(r.Item.Value, key...)
		}
		err = tryWrite(e, newOverwrite(b, key, f.Record, r))
	}
	if errors.Is(err, store.ErrConflict) {
		runtime.Gosched()
		return nil
	}
	return err
}
