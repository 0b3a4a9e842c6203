package recovery

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// Operator implements api.Recoverer: it runs the commands of 'unkai recover' on the node that receives
// them. Set all fields.
//
// The Operator surveys the reachable members, checks the operator's list of lost nodes, and creates a
// request (disaster.Request). It passes the request to the local Participant, which spreads it to the other
// survivors.
//
// The plan that the operator confirms comes from the survivors' previews.
type Operator struct {
	Participant *Participant
	// Replica returns a node's replica, or nil if it is unreachable.
	Replica func(kv.NodeID) KeyReader
	// ResolveNode returns the current or former member that a name denotes.
	ResolveNode    func(top *topology.Topology, name string) (kv.NodeID, error)
	ChangeTopology func(ctx context.Context, f topology.Edit) (*topology.Topology, error)
}

// PlanRecovery implements api.Recoverer.
func (o *Operator) PlanRecovery(ctx context.Context, req api.RecoveryRequest) (api.RecoveryPlan, error) {
	plan, _, err := o.prepareRequest(ctx, req)
	return plan, err
}

// StartRecovery implements api.Recoverer.
func (o *Operator) StartRecovery(ctx context.Context, req api.RecoveryRequest) (api.RecoveryPlan, error) {
	plan, request, err := o.prepareRequest(ctx, req)
	if err != nil || !plan.Needed {
		return plan, err
	}
	return plan, o.Participant.acceptRequest(request)
}

// AcknowledgeLoss implements api.Recoverer.
// It clears and returns the report of the loss. Until then, the nodes keep the tombstones that the merge of a
// backup may need.
func (o *Operator) AcknowledgeLoss(ctx context.Context) (loss api.DataLoss, err error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	hints, err := o.acknowledgeHintLoss(ctx)
	if err != nil {
		return loss, err
	}
	_, err = o.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		loss = api.NewDataLoss(t.DataLoss)
		loss.Hints = hints
		return t.SetDataLoss(topology.DataLoss{}), nil
	})
	return loss, err
}

// RecordBackupMerged implements api.Recoverer.
// The merge of a backup calls it when it starts, with the time of the backup in StartsBackupAt, and with 0 when it has
// completed. Both are recorded only while a loss is unacknowledged.
func (o *Operator) RecordBackupMerged(ctx context.Context, req api.MergeProgress) error {
	_, err := o.ChangeTopology(ctx, func(t *topology.Topology) (topology.Topology, error) {
		loss := t.DataLoss
		switch at := req.StartsBackupAt; {
		case loss.IsZero():
		case at == 0:
			loss.BackupMerged = true
		case loss.OldestBackupAt == 0 || at < loss.OldestBackupAt:
			loss.OldestBackupAt = at
		}
		return t.SetDataLoss(loss), nil
	})
	return err
}

// prepareRequest returns a new request, or the unfinished one if that does the same.
func (o *Operator) prepareRequest(
	ctx context.Context, in api.RecoveryRequest,
) (out api.RecoveryPlan, req *disaster.Request, err error) {
	s, err := o.Participant.surveyStartedNodes(ctx)
	if err != nil {
		return out, nil, err
	}
	lost := make([]kv.NodeID, len(in.Lost))
	for i, name := range in.Lost {
		if lost[i], err = o.ResolveNode(s.top, strings.TrimSpace(name)); err != nil {
			return out, nil, err
		}
	}
	if err := s.checkLostNodes(lost); err != nil {
		return out, nil, err
	}
	req = o.Participant.newRequest(s)
	// NewIdentity gives a copy of another cluster its own ID. That takes a recovery even if nothing is lost.
	req.NewIdentity = in.NewIdentity
	// A request cannot resume if a survivor's inventory for it no longer describes its store (NeedsNewRequest).
	canResume := s.find(func(r *report) bool { return r.NeedsNewRequest }) == 0 // 0 means that no report matches
	if old := s.latestRequest(); old != nil && canResume && hasSameEffect(old, req) {
		req = old
		out.Resumes = true
	} else if err := s.checkSpace(); err != nil {
		return out, nil, fmt.Errorf("%w: %w", api.ErrConflict, err)
	}
	after := s.top
	out.Needed = in.NewIdentity || s.needsRecovery()
	if out.Needed {
		plan, err := disaster.NewPlan(req, s.listPreviews())
		if err != nil {
			return out, nil, err
		}
		after = plan.Next
	}
	out.Number = after.Recovery.Number
	out.FinishesUpgrade = out.Needed && s.top.FeatureLevel() < topology.MinFeatureLevel
	out.DataLoss = api.NewDataLoss(after.DataLoss)
	out.Exact = after.Buckets - len(out.Suspect) - len(out.Lost) // Both lists are part of out.DataLoss
	for _, id := range s.top.NodeIDs() {
		n := s.describeNode(id, req)
		if n.Condition == api.ConditionLost && !in.Force && !out.Resumes {
			// A node that rejects the handshake is unreachable but running, which is an error. Unchecked lists the
			// addresses at which the node may be running beyond a network partition.
			if n.Unchecked, err = s.checkNotRunning(id, in.NewIdentity); err != nil {
				return out, nil, err
			}
		}
		out.Nodes = append(out.Nodes, n)
	}
	return out, req, nil
}

// hasSameEffect reports whether the unfinished request old does what an operator's request req would do.
// A request with AwaitOthers does not, because it treats the missing members as late instead of lost.
func hasSameEffect(old, req *disaster.Request) bool {
	return !old.AwaitOthers && old.NewIdentity == req.NewIdentity && slices.Equal(old.SurvivorIDs(), req.SurvivorIDs())
}

// checkLostNodes returns an error unless the lost nodes are exactly the members that no survivor
// can reach.
func (s *survey) checkLostNodes(lost []kv.NodeID) error {
	var missing []string
	for _, id := range s.top.NodeIDs() {
		reachesNode := func(r *report) bool { return slices.Contains(r.Reachable, id) }
		isReached := s.reports[id] != nil || s.failures[id] != nil || s.find(reachesNode) != 0
		switch isLost := slices.Contains(lost, id); {
		case isLost && isReached:
			return fmt.Errorf("%w: node %v at %s is still reachable; omit it from --lost, or stop it",
				api.ErrConflict, id, s.addressOf(id))
		case isLost || s.reports[id] != nil:
		case s.failures[id] != nil:
			return fmt.Errorf(
				"%w: node %v at %s cannot take part: %w",
				api.ErrConflict, id, s.addressOf(id), s.failures[id])
		default:
			missing = append(missing, fmt.Sprintf("%v (%s)", id, s.addressOf(id)))
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf(
			"%w: no response from %s; start each of these nodes, or name it with --lost if it will never return",
			api.ErrConflict, strings.Join(missing, ", "))
	}
	return nil
}

// needsRecovery reports whether a member or a quorum is lost, or a survivor cannot serve with its store.
func (s *survey) needsRecovery() bool {
	return len(s.reports) < len(s.top.Nodes) || s.top.CountLost() > 0 || s.find(func(r *report) bool {
		return r.Request != nil || r.Restoring || r.Reason != "" || r.Preview.Condition != disaster.Intact
	}) != 0
}

func (s *survey) describeNode(id kv.NodeID, req *disaster.Request) api.RecoveryNode {
	n := api.RecoveryNode{Node: id.String(), Peer: s.addressOf(id), Condition: api.ConditionLost}
	r := s.reports[id]
	if r == nil {
		return n
	}
	condition := r.Preview.Condition
	if len(r.Preview.Corrupt) > 0 {
		condition = max(condition, disaster.Damaged)
	} else if req.IsOutdated(id) {
		condition = max(condition, disaster.Outdated)
	}
	n.Condition, n.Reason = condition.String(), r.Reason
	n.LastContact = s.findLastContact(r)
	return n
}

// changeTimeout limits a topology change or a comparison of keys, so that the operator gets an error while
// a quorum is missing.
const changeTimeout = 10 * time.Second
