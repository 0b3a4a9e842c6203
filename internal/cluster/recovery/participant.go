package recovery

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"sync/atomic"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/manager"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
)

// Config configures a Participant. All fields are required.
type Config struct {
	Self    kv.NodeID
	Dir     *datadir.Directory
	Journal *Journal
	Members Members
	// Network must not be subject to the membership's quarantine.
	Network peer.Network
	RPC     *rpc.Endpoint
	// Address returns this node's peer address. Join lists the addresses of seed nodes.
	Address func() string
	Join    []string
	// Restored means that the operator has declared the data directory to be a snapshot.
	Restored bool
	// Unchanged means that the directory is not a snapshot, although --restored is set. The node last served
	// with that flag on the same files and at the same address (RestoredFlag.IsUnchanged).
	Unchanged bool
	// MeasureSpace returns nil if the space is unknown. A recovery then assumes that it is enough.
	MeasureSpace func() *Space
	// StoreStatus returns what the node knows about its store without reading it.
	StoreStatus func() StoreStatus
	// Interrupt stops the node. After an error that wraps ErrRestart, it must start again.
	Interrupt func(error)
	OnPhase   func(string)  // Receives a description of the current step, for the node's status
	NewID     func() uint64 // Returns a random number
	Now       func() int64  // Unix milliseconds
	Log       *slog.Logger
}

// Members is the node's view of its cluster.
type Members interface {
	StoreFaults() api.ClusterFaults
	// KnownTopology returns the newest topology, even if the node does not take part in the cluster.
	// It returns nil if there is none.
	KnownTopology() *topology.Topology
	Addresses() map[kv.NodeID]datadir.Address
	IsQuarantined() bool
	// ListNewSeeds returns the --join addresses that suggest other members to a cluster's only member.
	ListNewSeeds() []string
	HasHeardFrom(kv.NodeID) bool
}

// StoreStatus describes a node's store.
type StoreStatus struct {
	Condition   disaster.Condition
	Reason      string // Why the store is not intact
	Corrupt     topology.BucketSet
	IsMemory    bool
	IsUnchecked bool // The node is starting, and has not opened its store yet
	NeedsCopy   bool // A salvage must copy the records
}

// The reasons for Config.Interrupt.
var (
	ErrRestart = errors.New("the node must restart to continue a recovery")
	// ErrRestartRestored asks for a restart with Config.Restored, which any other restart clears.
	ErrRestartRestored = fmt.Errorf("the cluster awaits this node's snapshot: %w", ErrRestart)
	// ErrFenced means that the cluster was recovered without this node.
	ErrFenced = fmt.Errorf("this node is fenced, because 'unkai recover' continued without it; its files are kept, "+
		"and 'unkai export --data DIR' reads its keys: %w", topology.ErrRemoved)
)

// Participant is one node's part in recoveries. It is safe for concurrent use.
//
// It accepts requests. run.go has the steps of a recovery, and fence.go the reactions to handshakes.
//
// The journal persists this node's progress across restarts. It gets an outcome, which holds the new topology,
// once this node has merged its records. The outcome is committed once all survivors have merged theirs.
// Journal.update passes a copy of the state to its callback. If the callback returns false, update discards the
// copy and returns nil.
type Participant struct {
	cfg Config
	// Records serves this node's store to other nodes.
	Records *RecordServer
	// pending is the request with which the node has started, or nil. A new request needs a restart.
	pending     *disaster.Request
	isRestoring bool // See IsRestoring; immutable
	contacts    contacts
	// bookAtStart is the address book before any other node has passed on entries to this process.
	bookAtStart map[kv.NodeID]datadir.Address
	// connectedAt is when a recovery last reached all survivors, or else when the node started.
	connectedAt atomic.Pointer[time.Time]
	// ownObstacle is what keeps this node from continuing. anyObstacle is that of any survivor.
	ownObstacle, anyObstacle atomic.Pointer[api.NextStep]
	// isInterrupted means that the journal is ahead of what the node is doing.
	isInterrupted atomic.Bool
}

// New registers the RPC handlers. Call it before the network starts.
func New(cfg Config) *Participant {
	p := &Participant{cfg: cfg, pending: cfg.Journal.Request(), Records: newRecordServer(cfg.Self, cfg.Network)}
	p.bookAtStart = cfg.Members.Addresses()
	p.connectedAt.Store(new(time.Now()))
	if p.pending != nil {
		p.isRestoring = p.pending.Restored
	} else if top := cfg.Members.KnownTopology(); top != nil {
		// A single node with a memory store and no seeds has no records to restore and no peer to merge with.
		p.isRestoring = cfg.Restored && (len(top.Nodes)+len(cfg.Join) > 1 || !cfg.StoreStatus().IsMemory)
	}
	surveyMethod.Handle(cfg.RPC, p.handleSurvey)
	contactMethod.Handle(cfg.RPC, p.handleContact)
	pollMethod.Handle(cfg.RPC, p.handlePoll)
	cancelMethod.Handle(cfg.RPC, p.handleCancel)
	return p
}

// Pending returns the request that the node must Run instead of entering its cluster, or nil.
func (p *Participant) Pending() *disaster.Request { return p.pending }

// IsRestoring reports whether the node connects only to nodes that run on snapshots.
func (p *Participant) IsRestoring() bool { return p.isRestoring }

// HandshakeID returns the cluster ID for the peer handshake, or 0 if the node has no cluster.
func (p *Participant) HandshakeID() uint64 {
	switch top := p.cfg.Members.KnownTopology(); {
	case top == nil:
		return 0
	case p.isRestoring:
		return top.RestoreID()
	default:
		return top.HandshakeID()
	}
}

// interruptAfter stops the node with err, or with cause if err is nil.
func (p *Participant) interruptAfter(err, cause error) {
	if errors.Is(err, errReplaced) { // Journal.advance found that the request is gone or already committed
		return // The goroutine that changed the journal interrupts the node with its own cause
	}
	p.isInterrupted.Store(true)
	if err == nil {
		err = cause
	}
	p.cfg.Interrupt(err)
}

// commitOutcome persists that o is committed, unless the journal has another outcome by now.
func (p *Participant) commitOutcome(o *outcome) error {
	return p.cfg.Journal.update(func(s *state) bool {
		s.Committed = true
		return s.Outcome == o
	})
}

// acceptRequest persists req and restarts the node, unless it knows req or a later request.
func (p *Participant) acceptRequest(req *disaster.Request) error {
	top := p.cfg.Members.KnownTopology()
	isFinished := top != nil && top.Recovery.Number >= req.Number
	if isFinished || !req.Includes(p.cfg.Self) {
		return nil
	}
	status := p.cfg.StoreStatus()
	accepted := false
	err := p.cfg.Journal.update(func(s *state) bool {
		accepted = req.IsLaterThan(s.Request) && req.IsLaterThan(s.Cancelled) && !s.Committed
		s.setRequest(req)
		// An operator's recovery that includes a fenced node lifts the fence.
		s.Fenced = false
		if status.Condition == disaster.Outdated { // Opening the store reveals the other conditions.
			s.Condition = max(s.Condition, disaster.Outdated)
		}
		return accepted
	})
	if err == nil && accepted {
		p.cfg.Log.Info("suspending this node for a recovery", "recovery", req.Number, "survivors", len(req.Survivors))
		p.interruptAfter(nil, ErrRestart)
	}
	return err
}

// describeDirectory returns the part of an inventory that needs no access to the store.
func (p *Participant) describeDirectory() (disaster.Inventory, error) {
	s := p.cfg.Journal.load()
	inv := disaster.Inventory{
		Node:      p.cfg.Self,
		Condition: s.Condition,
		Corrupt:   s.Corrupt,
		SeenAt:    map[kv.NodeID]int64{},
	}
	for id, a := range p.cfg.Members.Addresses() {
		inv.SeenAt[id] = a.AnnouncedAt
	}
	inv.AliveAt = inv.SeenAt[p.cfg.Self]
	top, accepted, err := manager.LoadNewest(p.cfg.Dir.TopologyFile(), p.cfg.Dir.PaxosFile())
	switch {
	case errors.Is(err, fs.ErrNotExist):
		inv.Condition = disaster.Empty
	case err != nil:
		return inv, err
	default:
		inv.Topology, inv.Accepted = top.Encode(), accepted
	}
	inv.Counter, _, err = p.cfg.Dir.BallotFile().Load()
	return inv, err
}
