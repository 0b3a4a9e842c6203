package recovery

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"

	"unkai/internal/core/kv"

	"unkai/internal/core/disaster"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
)

// Journal is a node's durable progress in a recovery. It is safe for concurrent use.
//
// A survivor persists four steps: the request that it has accepted, the inventory of its store, the outcome once it
// has merged its buckets, and the commit. The node restarts during a recovery, and resumes from the last step.
type Journal struct {
	file datadir.File

	mu    sync.Mutex
	state state // Equals the file's content; guarded by mu
}

// state is the content of the journal. The values that it points to are immutable.
type state struct {
	// Condition and Corrupt describe the store before it was salvaged.
	Condition disaster.Condition `json:"condition,omitempty"`
	Corrupt   topology.BucketSet `json:"corrupt,omitempty"`

	Request   *disaster.Request   `json:"request,omitempty"`
	Inventory *disaster.Inventory `json:"inventory,omitempty"` // Taken for Request
	// Outcome is set once this node has merged its buckets. It may belong to an earlier request,
	// which another survivor may have committed.
	Outcome *outcome `json:"outcome,omitempty"`
	// Committed means that all survivors have merged. The next start installs Outcome.
	Committed bool `json:"committed,omitempty"`

	// Cancelled is the last request that an operator has cancelled. The node rejects it and earlier requests, and
	// reports the cancellation to survivors that still run it.
	Cancelled *disaster.Request `json:"cancelled,omitempty"`

	// RestoredRun is zero unless the node last served with --restored, which declares its directory a snapshot.
	// It identifies the files and address of that run, to detect a flag that was left set (restored_flag.go).
	RestoredRun restoredRun `json:"restored_run,omitzero"`
	// WasUnchanged is Request.Unchanged of the last finished recovery: the directories were not snapshots, despite
	// --restored. Unless the node is restoring, it reports this value for the next request (survey.go).
	WasUnchanged bool `json:"was_unchanged,omitempty"`

	// KnownNodes lists the members that the finished recoveries have known of, latest first. The recoveries fence only
	// these nodes: this node sends the replaced handshake IDs to no other node that dials it.
	KnownNodes []kv.NodeID `json:"known_nodes,omitempty"`

	// Fenced means that the cluster was recovered without this node.
	Fenced bool `json:"fenced,omitempty"`
}

// outcome is what a survivor installs.
type outcome struct {
	Request  *disaster.Request `json:"request"`
	Topology []byte            `json:"topology"`          // disaster.Plan.Next, encoded
	Counter  uint64            `json:"counter"`           // The ballot counter above which all survivors continue
	Members  []kv.NodeID       `json:"members,omitempty"` // Of the topology that the recovery has replaced
}

// hasMerged reports whether this node has merged its buckets for the current request.
func (s state) hasMerged() bool {
	return s.Outcome != nil && s.Request != nil && s.Outcome.Request.ID == s.Request.ID
}

// setRequest replaces the request, and discards the inventory that was taken for the old one.
func (s *state) setRequest(req *disaster.Request) {
	s.Request = req
	s.Inventory = nil
}

// OpenJournal loads the journal of a data directory. If it holds a committed recovery, OpenJournal
// installs that and reports so. Call it before anything else reads the directory's files.
func OpenJournal(dir *datadir.Directory) (j *Journal, installed bool, err error) {
	j = &Journal{file: dir.RecoveryFile()}
	text, err := j.file.Load()
	if err == nil {
		err = json.Unmarshal(text, &j.state)
	}
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, false, fmt.Errorf("read the state of a recovery: %w", err)
	}
	if !j.state.Committed {
		return j, false, nil
	}
	if err := j.state.Outcome.install(dir); err != nil {
		return nil, false, fmt.Errorf("finish a recovery: %w", err)
	}
	return j, true, j.update(func(s *state) bool {
		*s = state{WasUnchanged: s.Outcome.Request.Unchanged, KnownNodes: s.listKnownNodes()}
		return true
	})
}

// maxKnownNodes limits state.KnownNodes.
const maxKnownNodes = 4096

// listKnownNodes returns the KnownNodes that follow s.Outcome.
func (s *state) listKnownNodes() []kv.NodeID {
	known := slices.Clone(s.Outcome.Members)
	for _, id := range s.KnownNodes {
		if len(known) < maxKnownNodes && !slices.Contains(known, id) {
			known = append(known, id)
		}
	}
	return known
}

// install rewrites the directory's files. It can be repeated after a crash.
func (o *outcome) install(dir *datadir.Directory) error {
	return errors.Join(
		dir.RaiseFormat(topology.RecoveryLevel),
		dir.BallotFile().Reserve(o.Counter),
		dir.ResetAddressBook(o.Request.Survivors, o.Request.StartedAt),
		dir.PaxosFile().Remove(),   // The acceptor state for the old topology's successor
		dir.SeedsFile().Remove(),   // The lost nodes need not respond
		dir.IndexesFile().Remove(), // Merged records were not indexed
		dir.TopologyFile().Save(o.Topology),
	)
}

func (j *Journal) load() state {
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.state
}

// update persists the changes that change makes, if it returns true.
func (j *Journal) update(change func(*state) bool) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	next := j.state
	if !change(&next) {
		return nil
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = j.file.Save(append(text, '\n'))
	}
	if err != nil {
		return fmt.Errorf("record the state of a recovery: %w", err)
	}
	j.state = next
	return nil
}

var errReplaced = errors.New("a later recovery has replaced this one")

// advance is like update, but fails unless req is still the current request.
func (j *Journal) advance(req *disaster.Request, change func(*state)) error {
	var stale error
	err := j.update(func(s *state) bool {
		if s.Request != req || s.Committed {
			stale = errReplaced
			return false
		}
		change(s)
		return true
	})
	return errors.Join(err, stale)
}

// Request returns the unfinished request, or nil.
func (j *Journal) Request() *disaster.Request { return j.load().Request }

// HasInventory reports whether other nodes may rely on the content of the store.
func (j *Journal) HasInventory() bool { return j.load().Inventory != nil }

// IsFenced reports whether the cluster was recovered without this node.
func (j *Journal) IsFenced() bool { return j.load().Fenced }

// Condition returns the condition that was last set.
func (j *Journal) Condition() disaster.Condition { return j.load().Condition }

// SetCondition persists the store's condition. Call it before the store is salvaged, and with
// disaster.Intact after it has been discarded.
func (j *Journal) SetCondition(c disaster.Condition) error {
	return j.update(func(s *state) bool {
		changed := s.Condition != c
		s.Condition = c
		return changed
	})
}
