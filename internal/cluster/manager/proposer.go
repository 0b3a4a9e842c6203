package manager

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
)

// This file is the Paxos proposer for the topology. Each epoch is one Paxos instance, whose acceptors are
// the managers of the previous topology (the base). Any node may propose. The value is a decision
// (update.go), which is usually a delta from the base.

// ChangeTopology commits the topology that f derives from the newest one, and returns it. If
// another change commits first, f is called again. It fails if ctx ends, f fails, the result is
// invalid or a write fails. After ErrInDoubt the change may or may not be committed. After any other
// error it is not.
func (m *Manager) ChangeTopology(ctx context.Context, f topology.Edit) (*topology.Topology, error) {
	select {
	case m.proposing <- struct{}{}:
		defer func() { <-m.proposing }()
	case <-ctx.Done():
		return nil, fmt.Errorf("change the topology: %w", ctx.Err())
	}
	if m.ctx.Err() != nil {
		return nil, errClosed
	}
	for {
		base := m.current.Load()
		next, err := f(base)
		if err != nil {
			return nil, err
		}
		if next.Epoch != base.Epoch+1 {
			return nil, fmt.Errorf("change the topology: epoch %d after %d", next.Epoch, base.Epoch)
		}
		if err := next.Seal(); err != nil {
			return nil, err
		}
		d, err := encodeDecision(base, &next)
		if err != nil {
			return nil, fmt.Errorf("change the topology: %w", err)
		}
		// A sole manager commits by writing the topology, unless another node has started a Paxos
		// round.
		if m.isSoleManager(base) {
			err := m.installTopology(d.next, d.deltas, true /* soleManager */)
			if err == nil {
				m.announceDecision(base, d)
				return d.next, nil
			}
			if errors.Is(err, datadir.ErrSaveInDoubt) {
				return nil, fmt.Errorf("%w: %w", ErrInDoubt, err)
			}
			if !errors.Is(err, errContended) {
				return nil, err
			}
		}
		isOwn, err := m.runPaxos(ctx, base, d)
		if err != nil {
			return nil, fmt.Errorf("change the topology: %w", err)
		}
		if isOwn {
			return d.next, nil
		}
	}
}

// isSoleManager reports whether this node alone decides the topology that follows base.
func (m *Manager) isSoleManager(base *topology.Topology) bool {
	return len(base.Managers) == 1 && base.Managers[0] == m.cfg.Self
}

// HasPendingProposal reports whether this manager has accepted a topology whose outcome it does not
// know.
func (m *Manager) HasPendingProposal() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.state.ForEpoch(m.current.Load().Epoch+1).Accepted != paxos.Ballot{}
}

// FinishProposal commits an abandoned proposal, if there is one, so that it cannot take effect
// unexpectedly much later.
func (m *Manager) FinishProposal(ctx context.Context) error {
	select {
	case m.proposing <- struct{}{}:
		defer func() { <-m.proposing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	_, err := m.runPaxos(ctx, m.current.Load(), nil)
	return err
}

// runPaxos decides the topology that follows base and reports whether d was chosen. If another
// value was chosen, that topology is installed. If d is nil, runPaxos only completes an existing
// proposal. It retries until ctx ends, except on a sole manager. It returns ErrInDoubt if it fails
// after an acceptor may have accepted d.
func (m *Manager) runPaxos(ctx context.Context, base *topology.Topology, d *decision) (isOwn bool, err error) {
	var value []byte
	if d != nil {
		value = d.value
	}
	epoch := base.Epoch + 1
	m.mu.Lock()
	p := attempt{base: base, maxBallot: m.state.ForEpoch(epoch).Promised}
	m.outcome = outcome{epoch: epoch}
	m.mu.Unlock()
	offered := false // an acceptor may have accepted value
	for try := 0; ; try++ {
		if try > 0 {
			if err := m.backOff(ctx, try); err != nil {
				return false, p.failureError(offered, err)
			}
		}
		p.Proposer = paxos.NewProposer(m.cfg.Self, len(base.Managers), value, p.maxBallot)
		p.errs = nil
		newer := m.runPhase(ctx, &p, request{
			Action:       actionPrepare,
			Epoch:        epoch,
			Ballot:       p.Ballot,
			KnownVersion: versionOf(base),
		})
		if !newer && p.HasQuorum() {
			proposed := p.Value()
			if proposed == nil {
				return false, nil
			}
			if err := m.reserveBallot(epoch, p.Ballot); err != nil {
				return false, p.failureError(offered, err)
			}
			// An identical value from another proposer, such as a flush, is not this change: it may
			// have been chosen long ago, and would not cover later writes. But no value was
			// accepted when this one was first offered, so an identical value after that is this
			// one, proposed again by another node.
			isOwn := bytes.Equal(proposed, value) && (offered || p.AcceptedBallot() == paxos.Ballot{})
			offered = offered || isOwn
			p.StartAccept()
			newer = m.runPhase(ctx, &p, request{
				Action:       actionAccept,
				Epoch:        epoch,
				Ballot:       p.Ballot,
				Value:        proposed,
				KnownVersion: versionOf(base),
			})
			if p.HasQuorum() {
				if d == nil || !bytes.Equal(proposed, value) {
					if d, err = decodeDecision(base, proposed); err != nil {
						return false, fmt.Errorf("apply the committed topology: %w", err)
					}
				}
				return isOwn, m.commitDecision(base, d)
			}
		}
		p.maxBallot = p.MaxBallot()
		if newer || m.current.Load().Epoch > base.Epoch {
			// Another node decided the epoch, possibly with this value.
			if !offered {
				return false, nil
			}
			// installTopology records the chosen topology in m.outcome. wasChosen returns ErrInDoubt if this node
			// has skipped the epoch by installing a snapshot.
			return m.wasChosen(d)
		}
		if ctx.Err() != nil || m.isSoleManager(base) {
			return false, p.failureError(offered, ctx.Err())
		}
	}
}

// reserveBallot durably promises b to this node's own acceptor, so that the node never proposes two
// values at one ballot, even after a restart or if it is not a manager. A manager has usually made
// that promise already, in response to its own prepare.
func (m *Manager) reserveBallot(epoch kv.Epoch, b paxos.Ballot) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if err := m.ensurePersisted(); err != nil {
		return err
	}
	next, ok := m.state.ForEpoch(epoch).Prepare(b)
	if !ok || m.current.Load().Epoch >= epoch { // another proposer is ahead, which the acceptors will report
		return nil
	}
	if err := m.persistPaxosState(next); err != nil {
		return fmt.Errorf("persist the proposal for the next topology: %w", err)
	}
	return nil
}

// attempt is a Proposer plus the errors of its current ballot.
type attempt struct {
	paxos.Proposer
	base      *topology.Topology
	maxBallot paxos.Ballot // the next round must exceed it
	errs      []error
}

// failureError adds the managers' errors to err. It wraps ErrInDoubt if the value was offered to an acceptor.
func (p *attempt) failureError(offered bool, err error) error {
	err = errors.Join(append(p.errs, err)...)
	if n := len(p.errs); n > 0 && len(p.base.Managers) > 1 {
		err = fmt.Errorf(
			"%d of %d managers did not accept the change, and %d must accept it; topology changes are blocked, "+
				"but reads and writes do not need the managers: %w",
			n, len(p.base.Managers), paxos.Majority(len(p.base.Managers)), err)
	}
	if offered {
		return fmt.Errorf("%w: %w", ErrInDoubt, err)
	}
	return err
}

// commitDecision announces and installs a chosen topology. It may announce first, because the value
// is already durable on a majority.
func (m *Manager) commitDecision(base *topology.Topology, d *decision) error {
	m.announceDecision(base, d)
	if err := m.installTopology(d.next, d.deltas, false /* soleManager */); err != nil {
		return fmt.Errorf("%w: %w", ErrInDoubt, err)
	}
	return nil
}

// runPhase sends req to all managers of the base topology and counts votes until the outcome is
// known. It reports whether a manager returned a newer topology.
func (m *Manager) runPhase(ctx context.Context, p *attempt, req request) (newer bool) {
	m.rounds.Add(1)
	ctx, cancel := context.WithTimeout(ctx, m.cfg.Timeout)
	defer cancel()
	type reply struct {
		from kv.NodeID
		resp response
		err  error
	}
	managers := p.base.Managers
	replies := make(chan reply, len(managers))
	for _, id := range managers {
		if id == m.cfg.Self {
			continue
		}
		isStarted := m.startTask(func() {
			resp, err := m.callManager(ctx, id, req)
			replies <- reply{id, resp, err}
		})
		if !isStarted {
			replies <- reply{id, response{}, errClosed}
		}
	}
	for i := 0; i < len(managers) && !p.HasQuorum() && !p.IsQuorumImpossible() && !newer; i++ {
		var r reply
		if i == 0 && slices.Contains(managers, m.cfg.Self) {
			// Count the local vote first. A quorum without it would miss a value that only this
			// manager has accepted, and FinishProposal would leave that value pending.
			r = reply{m.cfg.Self, m.handleRequest(req), nil}
		} else {
			r = <-replies
		}
		if r.err == nil && r.resp.Error != "" {
			r.err = errors.New(r.resp.Error)
		}
		switch {
		case r.err != nil:
			p.errs = append(p.errs, fmt.Errorf("%v: %w", r.from, r.err))
			p.RecordReject(paxos.Ballot{})
		case r.resp.Update != nil:
			if err := m.installUpdate(r.resp.Update); err != nil {
				p.errs = append(p.errs, err)
				p.RecordReject(paxos.Ballot{})
				continue
			}
			newer = true
		case !r.resp.OK:
			p.RecordReject(r.resp.State.Promised)
		case req.Action == actionPrepare:
			p.RecordPromise(r.resp.State)
		default:
			p.RecordAccept()
		}
	}
	return newer
}

// callManager sends req to another manager. If that manager is behind, callManager retries once
// with the missing changes attached.
func (m *Manager) callManager(ctx context.Context, to kv.NodeID, req request) (response, error) {
	resp, err := m.cfg.Call.send(ctx, to, req)
	if err != nil || resp.NeedsUpdateFrom == nil {
		return resp, err
	}
	m.mu.Lock()
	req.Update, err = m.updateFor(*resp.NeedsUpdateFrom)
	m.mu.Unlock()
	if err != nil {
		return response{}, err
	}
	return m.cfg.Call.send(ctx, to, req)
}

// send encodes req, and decodes the response.
func (call CallFunc) send(ctx context.Context, to kv.NodeID, req request) (response, error) {
	text, err := json.Marshal(req)
	if err != nil {
		return response{}, err
	}
	reply, err := call(ctx, to, text)
	if err != nil {
		return response{}, err
	}
	var resp response
	if err := json.Unmarshal(reply, &resp); err != nil {
		return response{}, err
	}
	if resp.Error != "" && resp.NeedsUpdateFrom == nil {
		return response{}, errors.New(resp.Error)
	}
	return resp, nil
}

// backOff sleeps for a random, exponentially growing time, so that competing proposers separate. The limit
// doubles from 20 ms to 320 ms.
func (m *Manager) backOff(ctx context.Context, try int) error {
	maxDelay := uint64(10*time.Millisecond) << min(try, 5)
	t := time.NewTimer(time.Duration(m.cfg.Rand() % maxDelay))
	defer t.Stop()
	select {
	case <-t.C:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-m.ctx.Done():
		return errClosed
	}
}
