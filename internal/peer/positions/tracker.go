// Package positions keeps a node's history and its evidence about other nodes, and exchanges positions on
// connections. Package core/history defines those terms and makes the decisions.
//
// The history and the evidence are in one file. Evidence changes with almost every message, so the store also keeps
// it as notes in its own commits (notes.go). A [Link] is the state of one connection.
//
// Tracker.saveMu is acquired before Tracker.mu, which is never held during I/O or Watch's callback. The package
// starts no goroutines.
package positions

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"sync/atomic"

	"unkai/internal/core/history"
	"unkai/internal/core/kv"
)

// ErrOldCopy means that another node knows a state of this node that this process lacks.
var ErrOldCopy = errors.New("this node is an old copy: other nodes know a later state of it")

// File stores the history and the evidence.
type File interface {
	Load() ([]byte, error)
	Save([]byte) error
}

// saved is the content of the file.
type saved struct {
	// Recovery is the number of the cluster's last recovery, which voids all earlier histories and evidence.
	Recovery int                            `json:"recovery,omitempty"`
	History  history.History                `json:"history"`
	Evidence map[kv.NodeID]history.Evidence `json:"evidence,omitempty"`
}

// Tracker is safe for concurrent use. The zero value has an empty history. It needs Load before it can save.
type Tracker struct {
	file File

	synced  atomic.Uint64 // The store's last fsynced commit
	version atomic.Uint64 // Changes with every other part of this node's position
	notes   notePages

	saveMu sync.Mutex // Orders the writes of the file

	mu       sync.Mutex // Guards the fields below, notes.pages and each subject
	recovery int
	self     history.Self
	subjects map[kv.NodeID]*subject
	// hasCluster is false for a joining node, whose connections may lead to any cluster. It records no evidence.
	hasCluster bool
	// maxDropped is the highest subject.received that Retain has dropped. A new subject starts there, because its node
	// may remember the count of a dropped one (history.Position.Received). A lower count would make this process appear
	// to be an old copy.
	maxDropped uint64
	onOldCopy  func() // Nil unless Watch has set it
}

// subject is the state for another node.
type subject struct {
	id        kv.NodeID
	page      byte
	isDropped bool
	evidence  history.Evidence
	savedRun  history.Run   // The latest run in the file when this process started
	reporter  uint64        // The boot ID of the process whose position was last recorded, or 0
	received  uint64        // The number of full positions that this process has received
	version   atomic.Uint64 // Changes when the runs in evidence.Heard change
}

// Load reads the file of a node that belongs to a cluster. votes is the number of its saved votes.
func (t *Tracker) Load(file File, recovery int, votes uint64) error {
	t.Join(file, recovery)
	t.SetVotes(votes)
	var s saved
	text, err := file.Load()
	if err == nil {
		err = json.Unmarshal(text, &s)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("read this node's history: %w", err)
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.hasCluster = true
	if s.Recovery != recovery {
		return nil
	}
	t.self.History = s.History
	for id, evidence := range s.Evidence {
		if other := t.subjectOf(id); other != nil {
			other.evidence = evidence
			other.savedRun = evidence.Latest().Run
		}
	}
	return nil
}

// Join replaces Load for a node that has no cluster yet.
func (t *Tracker) Join(file File, recovery int) {
	t.saveMu.Lock()
	defer t.saveMu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.file, t.recovery = file, recovery
}

// subjectOf returns nil if there are too many other nodes. t.mu must be held.
func (t *Tracker) subjectOf(id kv.NodeID) *subject {
	if s := t.subjects[id]; s != nil {
		return s
	}
	s := &subject{id: id, received: t.maxDropped}
	if !t.notes.add(s) {
		return nil
	}
	if t.subjects == nil {
		t.subjects = map[kv.NodeID]*subject{}
	}
	t.subjects[id] = s
	return s
}

// Retain drops the evidence about all nodes but those that isKnown accepts. Their connections end.
func (t *Tracker) Retain(isKnown func(kv.NodeID) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	for id, s := range t.subjects {
		if !isKnown(id) {
			t.notes.remove(s)
			delete(t.subjects, id)
			t.maxDropped = max(t.maxDropped, s.received)
			s.isDropped = true
			s.version.Add(1)
		}
	}
}

// Save writes the file, unless there is nothing to write.
func (t *Tracker) Save() error {
	t.saveMu.Lock()
	defer t.saveMu.Unlock()
	return t.saveWith(t.copySelf().History)
}

func (t *Tracker) copySelf() history.Self {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self
}

// saveWith writes the file with the given history. t.saveMu must be held.
func (t *Tracker) saveWith(own history.History) error {
	t.mu.Lock()
	s := saved{Recovery: t.recovery, History: own, Evidence: map[kv.NodeID]history.Evidence{}}
	for id, other := range t.subjects {
		if e := other.evidence; len(e.Positions()) > 0 {
			s.Evidence[id] = history.Evidence{Heard: slices.Clone(e.Heard), Relayed: e.Relayed}
		}
	}
	t.mu.Unlock()
	isEmpty := own.Incarnation == 0 && own.Missing == history.Position{} && len(s.Evidence) == 0
	if isEmpty || t.file == nil {
		return nil
	}
	text, err := json.Marshal(s)
	if err == nil {
		err = t.file.Save(append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("write this node's history: %w", err)
	}
	return nil
}

// IsOldCopy reports whether this node must not use its data and its votes.
func (t *Tracker) IsOldCopy() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.self.IsOldCopy()
}

// Watch reports whether this node is an old copy. If it is not, it may start to use its state. Later evidence then
// calls onOldCopy, before the connection that has brought it carries anything else.
func (t *Tracker) Watch(onOldCopy func()) (isOldCopy bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.self.IsOldCopy() {
		t.onOldCopy = sync.OnceFunc(onOldCopy)
	}
	return t.self.IsOldCopy()
}

// update calls change with t.mu held. If the node is then an old copy, and has started to use its state (Watch), it
// calls Watch's callback and returns ErrOldCopy.
func (t *Tracker) update(change func()) error {
	t.mu.Lock()
	t.self.Progress.Commit = t.synced.Load()
	change()
	isOldCopy, onOldCopy := t.self.IsOldCopy(), t.onOldCopy
	t.mu.Unlock()
	if !isOldCopy || onOldCopy == nil {
		return nil
	}
	onOldCopy()
	return ErrOldCopy
}

// SetVotes must be called after a vote on the topology is durable, and before another node learns of it. It blocks
// while BeginRun saves the file, which records the votes at which the previous run has ended. A position of that run
// with more votes would later make this node appear to be an old copy.
func (t *Tracker) SetVotes(votes uint64) {
	t.saveMu.Lock()
	defer t.saveMu.Unlock()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self.Progress.Votes = votes
	t.version.Add(1)
}

// BeginRun begins this process's run, unless it has one. The store has opened with the commit openedAt. BeginRun
// needs an earlier call of Watch, without which it returns no error for an old copy.
func (t *Tracker) BeginRun(incarnation kv.Incarnation, id uint32, openedAt uint64) error {
	next, err := t.saveNewRun(incarnation, id, openedAt)
	if err != nil {
		return err
	}
	return t.update(func() {
		if next.IsOldCopy() {
			t.self.Missing = next.Missing
		}
	})
}

func (t *Tracker) saveNewRun(incarnation kv.Incarnation, id uint32, openedAt uint64) (history.Self, error) {
	t.saveMu.Lock()
	defer t.saveMu.Unlock()
	next := t.copySelf()
	if next.IsRunning() {
		return next, nil
	}
	next.BeginRun(incarnation, id, openedAt)
	if next.IsOldCopy() {
		return next, nil
	}
	if err := t.saveWith(next.History); err != nil {
		return next, err
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.self.Adopt(&next)
	t.hasCluster = true
	t.version.Add(1)
	return next, nil
}

// StartEmpty durably records that this node has no data from before the given incarnation.
func (t *Tracker) StartEmpty(incarnation kv.Incarnation) error {
	t.mu.Lock()
	t.self.StartEmpty(incarnation)
	t.version.Add(1)
	t.mu.Unlock()
	return t.Save()
}

// ListLatest returns the latest known position of each other node.
func (t *Tracker) ListLatest() map[kv.NodeID]history.Position {
	t.mu.Lock()
	defer t.mu.Unlock()
	all := make(map[kv.NodeID]history.Position, len(t.subjects))
	for id, s := range t.subjects {
		if p := s.evidence.Latest(); p != (history.Position{}) {
			all[id] = p
		}
	}
	return all
}

// Relay stores the result of another node's ListLatest, and checks the position of this node, self.
func (t *Tracker) Relay(self kv.NodeID, latest map[kv.NodeID]history.Position) error {
	return t.update(func() {
		for id, p := range latest {
			if id == self {
				// Check's second argument is the number of positions that this process has received from the holder of
				// p. That count does not apply to a relayed position, so p's own value makes that test pass.
				t.self.Check(p, p.Received)
			} else if s := t.subjectOf(id); s != nil {
				s.evidence.Relay(p)
			}
		}
	})
}
