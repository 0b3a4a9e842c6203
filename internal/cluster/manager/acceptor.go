package manager

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
)

// This file is the receiving side of a Manager. handleVote is the Paxos acceptor. The other requests spread
// topologies that are already chosen. proposer.go has the sending side.

// These are the actions of requests between managers.
const (
	actionPrepare  = "prepare" // Paxos phase 1 for Epoch
	actionAccept   = "accept"  // Paxos phase 2 for Epoch
	actionAnnounce = "tell"    // deliver a committed topology
	actionFetch    = "fetch"   // return the changes since KnownVersion
)

// request is an RPC between managers. These RPCs are rare, so they use JSON.
type request struct {
	Action string       `json:"do"`
	Epoch  kv.Epoch     `json:"epoch,omitempty"` // the epoch being decided
	Ballot paxos.Ballot `json:"ballot"`
	Value  []byte       `json:"value,omitempty"`
	// KnownVersion is the sender's topology. In a vote, it is the one that precedes Epoch.
	KnownVersion version `json:"known"`
	// Update holds an announced topology, or the changes that the receiver reported missing.
	Update *update `json:"news,omitempty"`
	// ForwardTo lists the nodes to which the receiver should forward Update.
	ForwardTo []kv.NodeID `json:"pass,omitempty"`
}

// response is the reply to a request. Update holds changes that the caller lacks. NeedsUpdateFrom
// is set to the receiver's version if the receiver needs an update before it can handle the
// request.
type response struct {
	OK              bool        `json:"ok"`
	State           paxos.State `json:"state"`
	Update          *update     `json:"news,omitempty"`
	NeedsUpdateFrom *version    `json:"lacks,omitempty"`
	// HasVoted reports to a fetch that the receiver has accepted a successor of the caller's topology.
	HasVoted bool `json:"has_voted,omitempty"`
	// Forwarded reports that the receiver forwards the update to ForwardTo.
	Forwarded bool   `json:"passes,omitempty"`
	Error     string `json:"error,omitempty"`
}

// Serve handles a request from another node's manager. Votes are durable before it returns.
func (m *Manager) Serve(_ kv.NodeID, text []byte) []byte {
	var req request
	resp := response{}
	if err := json.Unmarshal(text, &req); err != nil {
		resp.Error = "invalid request: " + err.Error()
	} else {
		resp = m.handleRequest(req)
	}
	out, err := json.Marshal(resp)
	if err != nil {
		m.cfg.Log.Error("failed to encode a response to another manager", "err", err,
			"hint", "this is a bug in Unkai; report it with this log entry")
		return nil
	}
	return out
}

func (m *Manager) handleRequest(req request) (resp response) {
	err := m.installUpdate(req.Update)
	if err == nil {
		switch req.Action {
		case actionPrepare, actionAccept:
			resp, err = m.handleVote(req)
		case actionAnnounce:
			if len(req.ForwardTo) > 0 && req.Update != nil {
				resp.Forwarded = m.broadcastUpdate(req.ForwardTo, req.Update, m.current.Load())
			}
		case actionFetch:
			m.mu.Lock()
			resp.Update, err = m.updateFor(req.KnownVersion)
			resp.HasVoted = m.state.ForEpoch(req.KnownVersion.Epoch+1).Accepted != paxos.Ballot{}
			m.mu.Unlock()
		default:
			err = fmt.Errorf("unknown request %q", req.Action)
		}
	}
	if errors.Is(err, errMissingChanges) {
		known := versionOf(m.current.Load())
		resp.NeedsUpdateFrom = &known
	}
	if err != nil {
		resp.Error = err.Error()
	}
	return resp
}

var errNotManager = errors.New("the node is not a manager in that epoch")

// persistPaxosState makes the acceptor state durable, unless it already is. m.mu must be held.
func (m *Manager) persistPaxosState(next paxos.State) error {
	isSameVote := next.Epoch == m.state.Epoch && next.Promised == m.state.Promised && next.Accepted == m.state.Accepted
	if m.stateDurable && isSameVote {
		return nil
	}
	text, err := json.Marshal(next)
	if err == nil {
		err = m.cfg.PaxosFile.Save(append(text, '\n'))
	}
	if err == nil || errors.Is(err, datadir.ErrSaveInDoubt) {
		m.state = next // an uncertain write may survive a restart, so honor it but do not acknowledge it
		m.stateDurable = err == nil
	}
	return err
}

// rewritePaxosState saves the acceptor state again, to find out whether this manager can vote.
func (m *Manager) rewritePaxosState() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	text, err := json.Marshal(m.state)
	if err != nil {
		return err
	}
	return m.cfg.PaxosFile.Save(append(text, '\n'))
}

// handleVote handles a prepare or accept request for the next epoch. If the epoch is already decided, it returns
// the changes that the caller lacks. It returns errMissingChanges if this node lacks the topology that the proposal
// is based on. The caller then repeats the request with the missing changes.
func (m *Manager) handleVote(req request) (response, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	// The current topology must be durable before this manager reports it or votes on the next one.
	err := m.ensurePersisted()
	if err != nil {
		return response{}, err
	}
	t := m.current.Load()
	switch {
	case req.Epoch <= t.Epoch:
		upd, err := m.updateFor(req.KnownVersion)
		return response{Update: upd}, err
	case req.Epoch != t.Epoch+1 || req.KnownVersion != versionOf(t):
		return response{}, errMissingChanges
	case !slices.Contains(t.Managers, m.cfg.Self):
		return response{}, errNotManager
	}
	if req.Action == actionAccept {
		// Validate the delta first: it may be chosen, and this manager may have to distribute it.
		// A value is either a delta or a full topology, for which DeltaBase fails.
		if epoch, digest, err := topology.DeltaBase(req.Value); err == nil {
			if (version{epoch, digest}) != versionOf(t) {
				return response{}, errMissingChanges
			}
			if _, err := t.ApplyDelta(req.Value); err != nil {
				return response{}, fmt.Errorf("accept a change of the topology: %w", err)
			}
		}
	}
	prev := m.state.ForEpoch(req.Epoch)
	next, ok := prev.Prepare(req.Ballot)
	if req.Action == actionAccept {
		next, ok = prev.Accept(req.Ballot, req.Value)
	}
	if !ok {
		return response{State: paxos.State{Promised: prev.Promised}}, nil
	}
	if err := m.persistPaxosState(next); err != nil {
		m.cfg.OnUnsavedVote(err, m.rewritePaxosState)
		return response{}, fmt.Errorf("persist the promise for the next topology: %w", err)
	}
	if req.Action == actionAccept {
		return response{OK: true}, nil
	}
	return response{OK: true, State: prev}, nil
}
