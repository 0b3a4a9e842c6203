package positions

import (
	"errors"
	"math"

	"unkai/internal/core/history"
	"unkai/internal/core/kv"
)

// ErrUnchecked means that the other process has not checked the present evidence, and must connect again.
var ErrUnchecked = errors.New("that process has not checked the latest known state of its node")

// Link is this node's end of one connection with another node.
//
// In the handshake, each side sends Shown and passes the other's list to Check. Afterwards each message must follow
// the position that its sender had when it was queued. The sender calls Advance, and sends Position if necessary.
// The receiver calls Receive for that position, and ReceiveAdvance for each message.
//
// One goroutine at a time may send, and one may receive.
type Link struct {
	tracker *Tracker
	subject *subject
	shown   []history.Position
	bootID  uint64 // Of the other node's process; see SetBootID

	sentVersion  uint64 // Tracker.version of the last full position, plus 1; 0 before the first one
	sentCommit   uint64
	sendsCommits bool // The last full position was in a run of this process

	received        history.Position
	receivedVersion uint64 // subject.version when received was last recorded
}

// NewLink returns nil if there are too many other nodes.
func (t *Tracker) NewLink(other kv.NodeID) *Link {
	t.mu.Lock()
	defer t.mu.Unlock()
	s := t.subjectOf(other)
	if s == nil {
		return nil
	}
	return &Link{tracker: t, subject: s, shown: s.evidence.Positions()}
}

// SetBootID names the process at the other end. Call it before the first message.
func (l *Link) SetBootID(id uint64) { l.bootID = id }

// Shown returns the evidence that the other node must check.
func (l *Link) Shown() []history.Position { return l.shown }

// Check checks the other node's evidence about this one. After an error, the connection must carry nothing.
func (l *Link) Check(evidence []history.Position) error {
	return l.tracker.update(func() {
		for _, p := range evidence {
			l.tracker.self.Check(p, l.subject.received)
		}
	})
}

// Advance returns the number of commits since the last message, and counts them as sent. It returns false if that
// number exceeds limit, or does not describe the change. The caller must then send Position.
func (l *Link) Advance(limit uint64) (commits uint64, ok bool) {
	if l.sentVersion != l.tracker.version.Load()+1 {
		return 0, false
	}
	if !l.sendsCommits {
		return 0, true
	}
	commits = l.tracker.synced.Load() - l.sentCommit
	if commits > limit {
		return 0, false
	}
	l.sentCommit += commits
	return commits, true
}

// Position returns this node's position, and counts it as sent. A zero position need not be sent.
func (l *Link) Position() history.Position {
	t := l.tracker
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self.Progress.Commit = t.synced.Load()
	p := t.self.Position(l.subject.received)
	l.sentVersion = t.version.Load() + 1
	l.sentCommit = p.Commit
	l.sendsCommits = t.self.IsRunning() && p != history.Position{}
	return p
}

// Receive records the other node's position. After an error, the caller must close the connection.
func (l *Link) Receive(p history.Position) error {
	l.tracker.mu.Lock()
	defer l.tracker.mu.Unlock()
	if !l.subject.isDropped { // A later subject for this node starts at Tracker.maxDropped, which must cover this count
		l.subject.received++
	}
	l.received = p
	return l.record()
}

// ReceiveAdvance must precede the use of each message. After an error, the caller must close the connection.
func (l *Link) ReceiveAdvance(commits uint64) error {
	if commits == 0 && l.receivedVersion == l.subject.version.Load() {
		return nil
	}
	l.tracker.mu.Lock()
	defer l.tracker.mu.Unlock()
	l.received.Commit += commits
	return l.record()
}

// record adds l.received to the evidence. Tracker.mu must be held.
func (l *Link) record() error {
	s := l.subject
	if s.isDropped {
		return ErrUnchecked
	}
	if !l.tracker.hasCluster {
		l.receivedVersion = math.MaxUint64 // A later message records the position
		return nil
	}
	if l.isOvertaken() {
		return nil
	}
	if l.received.Number != 0 { // A node without a position has no history yet, or knows that it is an old copy
		heard := s.evidence.Heard
		isSameRun := len(heard) == 1 && heard[0].Run == l.received.Run
		hasProgress := !isSameRun || l.received.Commit > heard[0].Commit || l.received.Votes > heard[0].Votes
		// Record fails if the evidence has gained a position of another run that this connection's handshake did not
		// show, for example because a second process of that node has run since.
		if !s.evidence.Record(l.received, l.shown) {
			return ErrUnchecked
		}
		s.reporter = l.bootID
		if !isSameRun {
			// The node's other connections must repeat that test at their next message, even one without an advance.
			s.version.Add(1)
		}
		if hasProgress {
			l.tracker.notes.markChanged(s.page)
		}
	}
	l.receivedVersion = s.version.Load()
	return nil
}

// isOvertaken reports whether the other process sent l.received before it began its run, and has since reported that
// run on another connection. The run begins after the older position, so the evidence covers it. Closing the
// connection would leave the requests on it in doubt. Tracker.mu must be held.
func (l *Link) isOvertaken() bool {
	heard := l.subject.evidence.Heard
	if l.bootID == 0 || l.bootID != l.subject.reporter || len(heard) != 1 {
		return false
	}
	isPreviousRun := l.received.Incarnation == heard[0].Incarnation && l.received.Number == heard[0].Number-1
	return isPreviousRun && l.received.Votes <= heard[0].Votes
}
