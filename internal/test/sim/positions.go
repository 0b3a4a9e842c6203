package sim

import (
	"maps"
	"slices"

	"unkai/internal/core/history"
	"unkai/internal/peer/positions"
	"unkai/internal/store"
)

// This file emulates how peer.Transport exchanges positions (core/history). An endpoint connects when it sends a
// request and has no connection. Every message carries its sender's full position, because messages overtake each
// other here.

// session is a connection between two processes. Its links are nil unless both track positions.
type session struct {
	dialer, listener         *endpoint
	dialerLink, listenerLink *positions.Link
}

// connect returns the session with a node, or nil if there is none and no handshake succeeds.
func (e *endpoint) connect(o *endpoint) *session {
	if o == nil {
		return nil
	}
	from, to := e.tracker.Load(), o.tracker.Load()
	if s := e.sessions[o.id]; s != nil && s.listener == o {
		return s
	}
	s := &session{dialer: e, listener: o}
	if e.shakeHands(o) != nil {
		return s // deliverRequest rejects the request
	}
	if from != nil && to != nil {
		if !e.sim.isConnected(e, o) {
			return nil
		}
		s.dialerLink, s.listenerLink = from.NewLink(o.id), to.NewLink(e.id)
		s.dialerLink.SetBootID(o.bootID)
		s.listenerLink.SetBootID(e.bootID)
		if s.listenerLink.Check(s.dialerLink.Shown()) != nil || s.dialerLink.Check(s.listenerLink.Shown()) != nil {
			return nil
		}
	}
	e.sessions[o.id] = s
	return s
}

// positionAt returns the position that a message carries if it is sent on link, which may be nil.
func positionAt(link *positions.Link) history.Position {
	if link == nil {
		return history.Position{}
	}
	return link.Position()
}

// receive records a message's position at link. It closes the session if the message must not be used.
func (s *session) receive(link *positions.Link, p history.Position) bool {
	if link == nil || link.Receive(p) == nil {
		return true
	}
	if s.dialer.sessions[s.listener.id] == s {
		delete(s.dialer.sessions, s.listener.id)
	}
	return false
}

var _ store.CommitCounter = (*Engine)(nil)

// Opened implements store.CommitCounter.
func (e *Engine) Opened() (commit uint64, notes [][]byte) { return e.openedAt, e.openedNotes }

// ObserveCommits implements store.CommitCounter.
func (e *Engine) ObserveCommits(o store.CommitObserver) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.observer = o
	o.OnSynced(e.disk.commit)
}

// countCommit must be called when changes become durable. e.mu must be held.
func (e *Engine) countCommit() {
	e.disk.commit++
	for e.observer != nil {
		page, note, ok := e.observer.NextNote(nil)
		if !ok {
			return
		}
		if e.disk.notes == nil {
			e.disk.notes = map[byte][]byte{}
		}
		e.disk.notes[page] = note
	}
}

func (d *Disk) listNotes() (notes [][]byte) {
	for _, page := range slices.Sorted(maps.Keys(d.notes)) {
		notes = append(notes, d.notes[page])
	}
	return notes
}
