package history

import (
	"math/rand/v2"
	"slices"
	"testing"

	"unkai/internal/core/wire"
)

// machine is a node with its disk and its process. events names each durable change, and is the model's truth.
type machine struct {
	self     Self
	commit   uint64
	events   []int
	received uint64
}

func (m machine) clone() machine {
	m.events = slices.Clone(m.events)
	return m
}

// world has one machine, and another node that holds the evidence about it.
type world struct {
	t   *testing.T
	rng *rand.Rand
	machine
	evidence    Evidence
	shown       []Position
	isConnected bool
	reported    []int // The events behind the last recorded position
	lastEvent   int
	wasCopied   bool
	isReverted  bool // A reverted process has not connected since
}

// restart starts a process on the machine's disk.
func (w *world) restart() {
	w.self = Self{History: w.self.History, Progress: Progress{Votes: w.self.Progress.Votes}}
	w.received, w.isConnected = 0, false
	if w.rng.IntN(2) == 0 {
		w.connect() // Before the store is open
	}
	next := w.self
	if next.BeginRun(1, w.rng.Uint32(), w.commit); next.IsOldCopy() {
		w.self.Missing = next.Missing
		return
	}
	w.self.Adopt(&next)
	w.self.Progress.Commit = w.commit
}

func (w *world) connect() {
	w.shown, w.isConnected, w.isReverted = w.evidence.Positions(), true, false
	for _, p := range w.shown {
		w.self.Check(p, w.received)
	}
}

func (w *world) change() {
	w.lastEvent++
	w.events = append(w.events, w.lastEvent)
	if w.rng.IntN(4) == 0 {
		w.self.Progress.Votes++
	} else {
		w.commit++
		w.self.Progress.Commit = w.commit
	}
}

// respond sends the machine's position in response to a message.
func (w *world) respond() {
	w.received++
	if p := w.self.Position(w.received); p != (Position{}) {
		if !w.evidence.Record(p, w.shown) {
			w.t.Fatal("the position of a checked process was rejected")
		}
		w.reported = slices.Clone(w.events)
	}
}

func (w *world) check() {
	hasReported := len(w.events) >= len(w.reported) && slices.Equal(w.events[:len(w.reported)], w.reported)
	if w.isConnected && !hasReported && !w.self.IsOldCopy() {
		w.t.Fatalf("a node with the events %v passed, although it has reported %v", w.events, w.reported)
	}
	if w.self.IsOldCopy() && !w.wasCopied {
		w.t.Fatal("a node that was never copied is an old copy")
	}
}

// A connected node that lacks a reported change is an old copy, whatever it has done while it was cut off.
// Crashes alone never make it one.
func TestOldCopiesAreDetected(t *testing.T) {
	detected := 0
	for seed := range uint64(3000) {
		w := &world{t: t, rng: rand.New(rand.NewPCG(seed, 0))}
		w.restart()
		snapshot := w.clone()
		for step := 0; step < 60 && !w.self.IsOldCopy(); step++ {
			switch choice := w.rng.IntN(20); {
			case choice < 8:
				w.change()
			case choice < 12 && w.isConnected:
				w.respond()
			case choice < 14:
				w.connect()
			case choice < 16 && !w.isReverted: // No node can detect a revert whose process has ended
				w.restart()
			case choice == 16 && !w.isReverted:
				snapshot = w.clone()
			case choice == 17 && seed%4 != 0:
				w.machine, w.wasCopied = snapshot.clone(), true
				w.restart()
			case choice == 18 && seed%4 != 0:
				w.machine, w.wasCopied = snapshot.clone(), true
				w.isConnected, w.isReverted = false, true
			}
			w.check()
		}
		if w.self.IsOldCopy() {
			detected++
		}
	}
	if detected < 1000 {
		t.Errorf("only %d runs had an old copy", detected)
	}
}

func TestEmptyIncarnationEndsTheEvidence(t *testing.T) {
	var s Self
	s.BeginRun(1, 7, 0)
	fork := Position{Incarnation: 2, Number: 1, ID: 9}
	s.Check(fork, 0)
	if s.StartEmpty(2); !s.IsOldCopy() {
		t.Fatal("a node shares an incarnation with its copy")
	}
	s.StartEmpty(3)
	s.Check(fork, 0)
	if s.BeginRun(3, 8, 0); s.IsOldCopy() || s.Position(0).Run != (Run{3, 1, 8}) {
		t.Fatalf("after a new incarnation, the node is %+v", s)
	}
	s.BeginRun(4, 9, 0)
	if s.Check(Position{Incarnation: 3, Number: 2, ID: 10}, 0); !s.IsOldCopy() {
		t.Fatal("an incarnation that kept the data has voided the evidence")
	}
}

// A member is down while the node restarts more often than its history can hold.
func TestCrashLoopMakesNoOldCopy(t *testing.T) {
	for name, hasPeer := range map[string]bool{"with a peer": true, "alone": false} {
		var s Self
		var cited Position
		for run := range uint32(4 * MaxRuns) {
			last := s.Position(0)
			isBeforeLoop := run <= MaxRuns+10
			if isBeforeLoop {
				cited = last
			}
			if hasPeer || isBeforeLoop {
				s.Check(last, 0)
			}
			s.BeginRun(1, run, 0)
		}
		if s.Check(cited, 0); s.IsOldCopy() || len(s.Runs) != MaxRuns {
			t.Errorf("%s: %d runs, and the missing position %+v", name, len(s.Runs), s.Missing)
		}
	}
}

func TestCopyCannotEscapeByRestarting(t *testing.T) {
	var original Self
	original.BeginRun(1, 0, 0)
	original.Check(original.Position(0), 0)
	copied := original
	for run := range uint32(3 * MaxRuns) {
		copied.BeginRun(1, 2*run+1, 0)
	}
	original.Progress.Commit = 1
	for run := range uint32(3 * MaxRuns) {
		checked := copied
		if checked.Check(original.Position(0), 0); !checked.IsOldCopy() {
			t.Fatalf("the copy has trusted %+v", original.Position(0))
		}
		original.BeginRun(1, 2*run, 1)
	}
}

func TestEvidenceNeedsACheckBeforeItIsReplaced(t *testing.T) {
	at := func(number, id uint32, commit uint64) Position {
		return Position{Run: Run{1, number, id}, Commit: commit}
	}
	var e Evidence
	e.Record(at(1, 1, 100), nil)
	shownToCopy := e.Positions()
	e.Record(at(1, 1, 105), nil)
	if e.Record(at(2, 2, 100), shownToCopy) {
		t.Error("a copy has replaced a position that it has not seen")
	}
	shown := e.Positions()
	if !e.Record(at(2, 3, 105), shown) || e.Record(at(1, 1, 106), nil) {
		t.Error("the original was not superseded by its checked copy")
	}
	if !e.Restore(at(1, 1, 107), at(1, 1, 0).Run) || e.Record(at(2, 3, 106), shown) {
		t.Error("a position from before a crash was ignored")
	}
	if new(Evidence).Restore(at(1, 1, 107), at(2, 3, 0).Run) {
		t.Error("a position that the node has accounted for was restored")
	}
}

// A node votes during its start, after the others have shown their evidence, and then rejoins. A rejection would close
// its connections just when the first requests of clients use them.
func TestNewIncarnationKeepsItsConnections(t *testing.T) {
	var e Evidence
	before := Position{Run: Run{1, 1, 1}, Votes: 5}
	e.Record(before, nil)
	shown := e.Positions()
	before.Votes++
	e.Record(before, shown)

	if !e.Record(Position{Run: Run{2, 1, 2}}, shown) {
		t.Error("the new incarnation must connect again")
	}
	if e.Record(before, shown) {
		t.Error("the old incarnation has replaced a position that it has not seen")
	}
}

func FuzzPosition(f *testing.F) {
	f.Add(AppendPosition(nil, Position{Run{1, 2, 3}, Progress{4, 5}, 6}))
	f.Fuzz(func(t *testing.T, b []byte) {
		p := ReadPosition(wire.NewReader(b))
		encoded := AppendPosition(nil, p)
		if got := ReadPosition(wire.NewReader(encoded)); got != p || len(encoded) > MaxPositionLen {
			t.Fatalf("%+v became %+v in %d bytes", p, got, len(encoded))
		}
	})
}
