package positions

import (
	"encoding/binary"
	"math"
	"slices"
	"sync/atomic"

	"unkai/internal/base/atomicutil"
	"unkai/internal/core/history"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
)

// A node's commit can rely on another node's state, as when it purges a tombstone that all replicas have stored. The
// evidence of that state must survive a crash whenever the commit does. The Tracker therefore implements
// store.CommitObserver. A note holds the number of the last recovery, and then a list of node IDs with positions.

// subjectsPerPage is the number of other nodes (subjects) that share one note. Each note has a page, which is its place
// in the store. A commit rewrites only the changed pages, so in a large cluster it skips most of the evidence.
const subjectsPerPage = 8

// notePages assigns the other nodes to the pages of the store's notes.
type notePages struct {
	pages      [][]*subject
	changed    []byte      // Pages that the next commit must store, in the order of their changes
	hasChanged atomic.Bool // changed is not empty
}

// add assigns a page to s, and returns false if all pages are full.
func (n *notePages) add(s *subject) bool {
	i := slices.IndexFunc(n.pages, func(page []*subject) bool { return len(page) < subjectsPerPage })
	if i < 0 {
		i = len(n.pages)
		if i > math.MaxUint8 {
			return false
		}
		n.pages = append(n.pages, nil)
	}
	s.page = byte(i)
	n.pages[i] = append(n.pages[i], s)
	return true
}

func (n *notePages) remove(s *subject) {
	n.pages[s.page] = slices.DeleteFunc(n.pages[s.page], func(other *subject) bool { return other == s })
}

func (n *notePages) markChanged(page byte) {
	if !slices.Contains(n.changed, page) {
		n.changed = append(n.changed, page)
		n.hasChanged.Store(true)
	}
}

// NextNote implements store.CommitObserver.
func (t *Tracker) NextNote(buf []byte) (page byte, note []byte, ok bool) {
	n := &t.notes
	if !n.hasChanged.Load() {
		return 0, buf, false
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	page = n.changed[0]
	n.changed = slices.Delete(n.changed, 0, 1)
	n.hasChanged.Store(len(n.changed) > 0)
	note = binary.AppendUvarint(buf, uint64(t.recovery))
	for _, s := range n.pages[page] {
		for _, p := range s.evidence.Heard {
			note = history.AppendPosition(wire.AppendU64(note, uint64(s.id)), p)
		}
	}
	return page, note, true
}

// OnSynced implements store.CommitObserver.
func (t *Tracker) OnSynced(commit uint64) { atomicutil.StoreMax(&t.synced, commit) }

// RestoreNotes adds the evidence about members from the store's notes, which are newer than the file after a crash. It
// returns the nodes that must connect again, to check that evidence. The caller must save the file before the next
// commit replaces the notes.
func (t *Tracker) RestoreNotes(notes [][]byte, isMember func(kv.NodeID) bool) (unchecked []kv.NodeID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, note := range notes {
		in := wire.NewReader(note)
		if in.Uvarint() != uint64(t.recovery) {
			continue
		}
		for in.Len() > 0 {
			id, p := kv.NodeID(in.U64()), history.ReadPosition(in)
			if in.Failed() || !isMember(id) {
				continue
			}
			if s := t.subjectOf(id); s != nil && s.evidence.Restore(p, s.savedRun) {
				s.version.Add(1)
				unchecked = append(unchecked, id)
			}
		}
	}
	return unchecked
}
