package history

import (
	"cmp"
	"slices"

	"unkai/internal/core/kv"
)

// MaxRuns limits a history; see History.trimRuns.
const MaxRuns = 1024

// History is a node's durable record of its own past. The zero value belongs to a node that has not run yet.
type History struct {
	Incarnation kv.Incarnation `json:"incarnation,omitempty"` // Positions of earlier incarnations are void
	Runs        []Span         `json:"runs,omitempty"`        // Oldest first
	// Known is the number of the latest run that another node has shown in a check.
	Known uint32 `json:"known,omitempty"`
	// Missing is a position that another node knows and the history lacks. It stays until the next incarnation.
	Missing Position `json:"missing,omitzero"`
}

// trimRuns returns a copy of the runs with room for another.
//
// A member that was down for long may still cite a run from before Runs[0], so Self.Check trusts such a position. A
// copy must not escape in that way by restarting often. The oldest run is therefore dropped only if another node has
// accepted a later one. Otherwise the node has been starting alone, and drops a run from the middle of those starts.
// A position in that run still makes it an old copy.
func (h *History) trimRuns() []Span {
	runs := slices.Clone(h.Runs)
	switch {
	case len(runs) < MaxRuns:
		return runs
	case runs[0].Number < h.Known:
		return runs[1:]
	}
	return slices.Delete(runs, MaxRuns/2, MaxRuns/2+1)
}

// startsAfter reports whether trimRuns has dropped a run from the start of the history.
func (h *History) startsAfter(r Run) bool {
	return r.Incarnation == h.Incarnation && len(h.Runs) > 0 && r.Number < h.Runs[0].Number
}

// Span is a run of the current incarnation. The last run has no End.
type Span struct {
	Number uint32   `json:"number"`
	ID     uint32   `json:"id"`
	End    Progress `json:"end,omitzero"`
}

// Self is what one process knows about its own node. A copy of a Self is independent of the original.
//
// Until BeginRun, the process continues the last run of its history. It can vote then, but has not opened its store.
type Self struct {
	History
	// Progress is the node's current progress. Commit is 0 until the store is open.
	Progress  Progress
	isRunning bool     // This process has begun the last run
	required  Position // The highest commit of the last run that another node has shown before BeginRun
}

// IsOldCopy reports whether the node must not use its data and its votes.
func (s *Self) IsOldCopy() bool { return s.Missing != Position{} }

// IsRunning reports whether this process has begun a run.
func (s *Self) IsRunning() bool { return s.isRunning }

// Position returns the position to report to another node. received is the number of positions that this process has
// received from that node. An old copy reports none, so it cannot replace the evidence against it.
func (s *Self) Position(received uint64) Position {
	if len(s.Runs) == 0 || s.IsOldCopy() {
		return Position{}
	}
	last := s.Runs[len(s.Runs)-1]
	p := Position{Run: Run{s.Incarnation, last.Number, last.ID}, Votes: s.Progress.Votes}
	if s.isRunning {
		p.Commit = s.Progress.Commit
		p.Received = received
	}
	return p
}

// Check compares the history with a position that another node knows, and marks this node as an old copy if the history
// lacks it. received is as for Position.
func (s *Self) Check(p Position, received uint64) {
	if p.Incarnation < s.Incarnation || p == (Position{}) || s.startsAfter(p.Run) {
		return
	}
	i := slices.IndexFunc(s.Runs, func(r Span) bool { return p.Run == Run{s.Incarnation, r.Number, r.ID} })
	isContained := false
	switch {
	case i < 0:
	case i < len(s.Runs)-1:
		isContained = s.Runs[i].End.covers(p.Progress)
	case s.isRunning:
		isContained = s.Progress.covers(p.Progress) && received >= p.Received
	default:
		// The store is not open yet, so only the votes can be compared. BeginRun compares the commit.
		isContained = s.Progress.Votes >= p.Votes
		s.required = p.merge(s.required)
	}
	if !isContained {
		s.markMissing(p)
		return
	}
	s.Known = max(s.Known, p.Number)
}

func (s *Self) markMissing(p Position) {
	if p.Incarnation >= s.Missing.Incarnation {
		s.Missing = p
	}
}

// BeginRun ends the last run at the commit with which the store has opened, and begins a new one. It begins none if
// the node proves to be an old copy. The caller must save the history before it reports a position.
//
// Only an empty history takes the given incarnation. Any other keeps its own, so that its evidence stays valid.
func (s *Self) BeginRun(incarnation kv.Incarnation, id uint32, openedAt uint64) {
	if s.required.Commit > openedAt {
		s.markMissing(s.required)
	}
	if s.IsOldCopy() {
		return
	}
	next := Span{Number: 1, ID: id}
	runs := s.trimRuns()
	if len(runs) > 0 {
		last := &runs[len(runs)-1]
		last.End = Progress{Commit: openedAt, Votes: s.Progress.Votes}
		next.Number = last.Number + 1
	}
	s.Incarnation = cmp.Or(s.Incarnation, incarnation)
	runs = append(runs, next)
	s.Runs = runs
	s.isRunning = true
}

// Adopt completes the start of a run. The caller has called BeginRun on a duplicate of s, and has saved the resulting
// history, which s now takes. Check may have raised s.required during the save, so Adopt checks that position against
// the new history.
func (s *Self) Adopt(saved *Self) {
	required := s.required
	s.Incarnation, s.Runs = saved.Incarnation, saved.Runs
	s.isRunning, s.required = true, Position{}
	s.Check(required, 0)
}

// StartEmpty records that the node has no data from before the given incarnation.
func (s *Self) StartEmpty(incarnation kv.Incarnation) {
	if s.Missing.Incarnation < incarnation {
		s.Missing = Position{}
	}
	if incarnation > s.Incarnation {
		s.Incarnation, s.Runs, s.Known = incarnation, nil, 0
		s.isRunning, s.required = false, Position{}
	}
}
