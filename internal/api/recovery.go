package api

import "context"

// Recoverer returns the surviving nodes of a cluster to service.
type Recoverer interface {
	// PlanRecovery previews a recovery without starting it.
	PlanRecovery(ctx context.Context, req RecoveryRequest) (RecoveryPlan, error)
	// StartRecovery starts or resumes a recovery, which then continues without the caller.
	StartRecovery(ctx context.Context, req RecoveryRequest) (RecoveryPlan, error)
	// AcknowledgeLoss clears the list of suspect and lost buckets, and returns it.
	AcknowledgeLoss(ctx context.Context) (DataLoss, error)
}

// RecoveryRequest is the body of POST /v1/recover and POST /v1/recover/plan.
type RecoveryRequest struct {
	// Lost names the members that will never return.
	Lost []string `json:"lost,omitempty"`
	// NewIdentity gives the cluster a new ID, because it is a copy of another cluster.
	NewIdentity bool `json:"new_identity,omitempty"`
}

// RecoveryPlan describes a recovery. The stores are read only during the recovery, so its result
// can differ.
type RecoveryPlan struct {
	// Needed is false if there is nothing to recover.
	Needed bool `json:"needed"`
	// Number identifies the recovery. It has finished at a node once Status.Recoveries reaches it.
	Number int `json:"number"`
	// Resumes means that the recovery has already started.
	Resumes bool `json:"resumes,omitempty"`
	// FinishesUpgrade means that the recovery raises the feature level.
	FinishesUpgrade bool           `json:"finishes_upgrade,omitempty"`
	Nodes           []RecoveryNode `json:"nodes"`
	Exact           int            `json:"exact_buckets"`
	// DataLoss includes the unacknowledged losses of earlier recoveries.
	DataLoss
}

// ConditionLost is the RecoveryNode.Condition of a node that the recovery removes.
const ConditionLost = "lost"

// RecoveryNode is one member in a RecoveryPlan.
type RecoveryNode struct {
	Node      string `json:"node"`
	Peer      string `json:"peer"`
	Condition string `json:"condition"` // "intact", "outdated", "damaged", "empty" or "lost"
	Reason    string `json:"reason,omitempty"`
}

// SetResult replaces the predicted buckets with those that a recovered node reports.
func (p *RecoveryPlan) SetResult(s *Status) {
	p.DataLoss = DataLoss{Suspect: []int{}, Lost: []int{}}
	if s.DataLoss != nil {
		p.DataLoss = *s.DataLoss
	}
	p.Exact = s.Buckets - len(p.Suspect) - len(p.Lost)
}
