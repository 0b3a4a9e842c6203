package history

import "slices"

// MaxEvidence limits the result of Evidence.Positions.
const MaxEvidence = maxHeard + 1

// maxHeard limits Evidence.Heard. Only Restore makes it longer than one, by one run for each crash.
const maxHeard = 4

// Evidence holds the positions that one node knows of another, the subject. The zero value holds none.
type Evidence struct {
	// Heard holds the last position of each run that the subject has reported and has not accounted for since.
	Heard []Position `json:"heard,omitempty"`
	// Relayed is the latest position that a third node has passed on. It helps while that node is down.
	Relayed Position `json:"relayed,omitzero"`
}

// Positions returns what the subject must check when it connects.
func (e *Evidence) Positions() []Position {
	all := slices.Clone(e.Heard)
	if e.Relayed != (Position{}) {
		all = append(all, e.Relayed)
	}
	return all
}

// Latest returns the position to pass on to other nodes.
// Position.Received counts the positions that the subject has received from this node, so other nodes cannot use it.
func (e *Evidence) Latest() Position {
	latest := e.Relayed
	for _, p := range e.Heard {
		latest = later(latest, p)
	}
	latest.Received = 0
	return latest
}

func later(a, b Position) Position {
	switch {
	case a.Run == b.Run:
		return a.merge(b)
	case a.precedes(b.Run):
		return b
	}
	return a
}

// Record stores a position that a process has reported after it has checked the positions in shown. It returns false
// if that process has not checked the present evidence, for example because another process has run since. The
// caller must then ignore the process until it has connected again.
func (e *Evidence) Record(p Position, shown []Position) bool {
	for _, known := range e.Heard {
		wasShown := func(s Position) bool { return s.Run == known.Run && s.covers(known.Progress) }
		switch {
		case known.Run == p.Run:
			p = p.merge(known)
		case known.Incarnation < p.Incarnation: // Self.Check would ignore it
		case !slices.ContainsFunc(shown, wasShown):
			return false
		}
	}
	e.Heard = append(e.Heard[:0], p)
	return true
}

// Relay stores a position that a third node has passed on.
func (e *Evidence) Relay(p Position) {
	p.Received = 0
	e.Relayed = later(e.Relayed, p)
}

// Restore adds a position that this node has heard before it crashed, and reports whether that is new evidence.
// saved is the subject's latest run in the evidence that this process loaded at its start. The subject has already
// accounted for the runs before that one, so their positions are ignored.
func (e *Evidence) Restore(p Position, saved Run) bool {
	if p.precedes(saved) {
		return false
	}
	for i, known := range e.Heard {
		if known.Run == p.Run {
			e.Heard[i] = known.merge(p)
			return !known.covers(p.Progress)
		}
	}
	e.Heard = append(e.Heard[max(0, len(e.Heard)-maxHeard+1):], p)
	return true
}
