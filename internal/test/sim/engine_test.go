package sim_test

import (
	"errors"
	"math/rand/v2"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/store"
	"unkai/internal/store/storetest"
	"unkai/internal/test/sim"
	"unkai/internal/test/testenv"
)

// The simulated engine passes the conformance tests of the real engines.
func TestEngine(t *testing.T) {
	testenv.SkipIfShort(t)
	open := func(t *testing.T, opts storetest.Options) store.Engine {
		if opts.LimitBytes != 0 {
			t.Skip("the simulated disk is never full")
		}
		return sim.Open(&sim.Disk{}, 1, nil)
	}
	storetest.Run(t, open)
	storetest.RunDurable(t, func(*testing.T) func(*testing.T) store.Engine {
		disk := new(sim.Disk)
		return func(*testing.T) store.Engine { return sim.Open(disk, 1, nil) }
	})
}

// oneKeyEngine reads and writes a single record.
type oneKeyEngine struct {
	*sim.Engine
	last kv.Ballot
}

func (e *oneKeyEngine) write(value string, replaceCorrupt bool) error {
	done := make(writeResults, 1)
	b := e.last + 1<<20
	r := store.Record{Ballot: b, Promise: b, Epoch: 1, Tombstone: true}
	if value != "" {
		r.Tombstone, r.Item = false, kv.Item{Value: []byte(value), CAS: uint64(b)}
	}
	e.Write(&store.Write{Key: []byte("k"), ExpectedBallot: e.last, ExpectedPromise: e.last, ReplaceCorrupt: replaceCorrupt, Record: r, Callback: done})
	err := <-done
	if err == nil {
		e.last = b
	}
	return err
}

func (e *oneKeyEngine) read() (string, error) {
	_, v, err := e.Get(0, 0, []byte("k"), nil, store.NoAccess)
	return string(v), err
}

func (e *oneKeyEngine) crash(t *testing.T) {
	e.Crash()
	if err := e.Close(); err != nil {
		t.Error(err)
	}
}

type writeResults chan error

// WriteDone receives the completion of a write.
func (d writeResults) WriteDone(w *store.Write) { d <- w.Err }

// Reads of a corrupt record fail until it is replaced. Latent corruption appears only after the
// disk is reopened.
func TestCorruptRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk, rng := &sim.Disk{}, rand.New(rand.NewPCG(1, 2))
		e := &oneKeyEngine{Engine: sim.Open(disk, 1, nil)}
		if err := e.write("v", false); err != nil {
			t.Fatal(err)
		}
		for range 100 {
			if e.Corrupt(rng, 0, false, false) != "k" {
				t.Fatal("the record was not corrupted")
			}
			if v, err := e.read(); !errors.Is(err, store.ErrCorrupt) {
				t.Fatalf("read = %q, %v", v, err)
			}
		}
		for entry, err := range e.Scan(0) {
			if string(entry.Key) != "k" || !errors.Is(err, store.ErrCorrupt) {
				t.Errorf("scan returned %q, %v", entry.Key, err)
			}
		}
		if err := e.write("w", false); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("plain write over a corrupt record: got %v, want ErrCorrupt", err)
		}
		if err := e.write("w", true); err != nil {
			t.Fatal(err)
		}
		if err := e.write("x", true); !errors.Is(err, store.ErrConflict) {
			t.Errorf("ReplaceCorrupt of an intact record: got %v, want ErrConflict", err)
		}
		e.Corrupt(rng, 0, false, true)
		if _, err := e.read(); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("read of a corrupt value: got %v, want ErrCorrupt", err)
		}
		if f, err := e.Head(0, 0, []byte("k")); f.Record.Ballot != e.last || err != nil {
			t.Errorf("Head = %v, %v", f.Record, err)
		}
		if err := e.write("w", false); err != nil {
			t.Errorf("write over a corrupt value: %v", err)
		}
		e.Corrupt(rng, 0, true, false)
		if v, err := e.read(); v != "w" || err != nil {
			t.Errorf("read = %q, %v", v, err)
		}
		e.crash(t)
		e.Engine = sim.Open(disk, 2, nil)
		if v, err := e.read(); !errors.Is(err, store.ErrCorrupt) {
			t.Errorf("read = %q, %v", v, err)
		}
		e.crash(t)
	})
}

// A full disk rejects only the writes that need more space.
func TestFullDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &oneKeyEngine{Engine: sim.Open(&sim.Disk{}, 1, nil)}
		defer e.crash(t)
		for _, step := range []struct {
			full  bool
			value string
			want  error
		}{
			{true, "v", store.ErrFull}, {false, "v", nil}, {true, "w", nil}, {true, "longer", store.ErrFull}, {true, "", nil},
			{true, "v", store.ErrFull}, {false, "longer", nil},
		} {
			e.SetFull(step.full)
			if err := e.write(step.value, false); !errors.Is(err, step.want) {
				t.Errorf("%+v: %v", step, err)
			}
		}
	})
}
