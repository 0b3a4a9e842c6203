package manager

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
	"unkai/internal/telemetry/retries"
)

// File is a file that is replaced atomically.
type File interface {
	// Load returns the last saved content, or an error that wraps fs.ErrNotExist.
	Load() ([]byte, error)
	// Save is durable when it returns. Its error wraps datadir.ErrSaveInDoubt if the new content may survive a crash.
	Save([]byte) error
}

// CallFunc sends a request to the manager of another node. It returns when ctx ends.
type CallFunc func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error)

// Config configures a Manager.
type Config struct {
	Self kv.NodeID
	// TopologyFile holds the newest known topology. PaxosFile holds the acceptor state for the next
	// one.
	TopologyFile, PaxosFile File
	Call                    CallFunc
	Now                     func() int64 // milliseconds since 1970
	Log                     *slog.Logger
	// Earliest returns a time that has certainly passed, which decides whether a delayed flush
	// is due.
	Earliest func() int64
	// PredictLateWrites returns the writes that a flush must spare if it is committed now.
	// They follow the flush but have an earlier epoch, because their coordinators have missed it.
	PredictLateWrites func(*topology.Topology) causal.LateWrites
	// OnTopologyChange is called after each new topology is installed, except the first.
	OnTopologyChange func()
	// OnUnsavedTopology and OnUnsavedVote are called when a committed topology or a vote could not
	// be saved. They must not call the manager. retry repeats the write.
	OnUnsavedTopology func(current kv.Epoch, err error, retry func() error)
	OnUnsavedVote     func(err error, retry func() error)
	// Retries receives the failures of scheduled flushes. It may be nil.
	Retries *retries.Tracker
	// Rand supplies the jitter of the retry backoff.
	Rand func() uint64
	// Timeout limits one Paxos phase or announcement.
	Timeout time.Duration
}

// Errors of ChangeTopology.
var (
	// ErrInDoubt means that the change may have been committed, or may be committed later.
	ErrInDoubt = errors.New("in doubt")

	errClosed       = errors.New("this node is stopping")
	errOtherCluster = errors.New("the topology belongs to another cluster")
)

// Manager stores the topology and takes part in deciding the next one. It is safe for concurrent
// use.
//
// This file opens the Manager and installs chosen topologies. The Paxos roles are in proposer.go and acceptor.go.
type Manager struct {
	cfg       Config
	current   atomic.Pointer[topology.Topology]
	ctx       context.Context // ended by Close
	cancel    context.CancelFunc
	running   sync.WaitGroup // the goroutines that Close waits for
	proposing chan struct{}  // semaphore: one local proposal at a time

	rounds, changes, changedAt atomic.Int64 // for Stats

	published atomic.Pointer[updateSource] // readable while a write of a file holds mu

	applyMu sync.Mutex // serializes updates, so concurrent duplicates are applied once

	mu           sync.Mutex  // guards the fields below; never held during an RPC
	encoded      []byte      // the current topology
	history      []delta     // the most recent deltas that led to it
	outcome      outcome     // the outcome of the latest local proposal
	needsRewrite bool        // the current topology may not be durable
	state        paxos.State // the acceptor state, which may belong to an epoch that is decided by now
	stateDurable bool        // PaxosFile certainly holds state
	flushTimer   *time.Timer // fires when the next scheduled flush is due; may be nil
	closed       bool
}

// Open loads the stored topology. If there is none, it stores the one that initial returns.
func Open(cfg Config, initial func() (topology.Topology, error)) (*Manager, error) {
	m := &Manager{cfg: cfg, proposing: make(chan struct{}, 1)}
	m.ctx, m.cancel = context.WithCancel(context.Background())
	if err := m.loadState(initial); err != nil {
		return nil, err
	}
	m.mu.Lock()
	m.armFlushTimer()
	m.mu.Unlock()
	return m, nil
}

func (m *Manager) loadState(initial func() (topology.Topology, error)) error {
	t, state, err := loadFiles(m.cfg.TopologyFile, m.cfg.PaxosFile)
	if errors.Is(err, fs.ErrNotExist) {
		t, err := initial()
		if err != nil {
			return err
		}
		if err := t.Seal(); err != nil {
			return err
		}
		return m.installTopology(&t, nil /* deltas */, false /* soleManager */)
	}
	if err != nil {
		return err
	}
	m.encoded = t.Encode()
	m.publishUpdates(&t.View)
	m.current.Store(t)
	m.changedAt.Store(m.cfg.Now())
	m.state = state
	m.stateDurable = state.Epoch != 0
	return nil
}

// Topology returns the current topology. Callers must not modify it.
func (m *Manager) Topology() *topology.Topology { return m.current.Load() }

var errContended = errors.New("another node is proposing a topology")

// installTopology persists the sealed topology t and makes it current, unless one at least as new
// is known. deltas, if available, are the changes that led to t. If soleManager is set, the write
// itself commits t, and it fails with errContended if the epoch has already been promised or
// decided.
func (m *Manager) installTopology(t *topology.Topology, deltas []delta, soleManager bool) error {
	if old := m.current.Load(); old != nil && old.Epoch >= t.Epoch &&
		old.HandshakeID() == t.HandshakeID() && !soleManager {
		return nil
	}
	text := t.Encode()
	m.mu.Lock()
	old := m.current.Load()
	switch {
	case old != nil && old.HandshakeID() != t.HandshakeID():
		m.mu.Unlock()
		return errOtherCluster
	case soleManager && (old.Epoch+1 != t.Epoch || m.state.ForEpoch(t.Epoch).Promised != paxos.Ballot{}):
		m.mu.Unlock()
		return errContended
	case old != nil && old.Epoch >= t.Epoch:
		m.mu.Unlock()
		return nil
	}
	err := m.cfg.TopologyFile.Save(text)
	if err != nil {
		err = fmt.Errorf("write the topology of epoch %d: %w", t.Epoch, err)
		if !errors.Is(err, datadir.ErrSaveInDoubt) {
			if old != nil && !soleManager {
				m.cfg.OnUnsavedTopology(old.Epoch, err, func() error {
					return m.installTopology(t, deltas, false /* soleManager */)
				})
			}
			m.mu.Unlock()
			return err
		}
		// The topology may survive a restart. Use it now, because otherwise a flush in it would
		// also remove the writes that are made until then.
		m.needsRewrite = true
	}
	m.encoded = text
	m.appendHistory(old, deltas)
	m.outcome.record(t, deltas)
	m.publishUpdates(&t.View)
	m.current.Store(t)
	m.countChange()
	m.armFlushTimer()
	m.mu.Unlock()
	if old != nil {
		m.cfg.OnTopologyChange()
	}
	return err
}

// ensurePersisted rewrites the current topology if it may not be durable. Until that succeeds, the
// manager must neither report the topology nor vote on the next one. m.mu must be held.
func (m *Manager) ensurePersisted() error {
	if !m.needsRewrite {
		return nil
	}
	if err := m.cfg.TopologyFile.Save(m.encoded); err != nil {
		return fmt.Errorf("rewrite the current topology: %w", err)
	}
	m.needsRewrite = false
	return nil
}

// Close stops background work and waits for it. A scheduled flush resumes after the next Open.
func (m *Manager) Close() error {
	m.mu.Lock()
	m.closed = true
	if m.flushTimer != nil {
		m.flushTimer.Stop()
	}
	m.mu.Unlock()
	m.cancel()
	m.running.Wait()
	return nil
}

// startTask runs f in a goroutine that Close waits for. It returns false if the manager is closed.
func (m *Manager) startTask(f func()) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.closed {
		m.running.Go(f)
	}
	return !m.closed
}
