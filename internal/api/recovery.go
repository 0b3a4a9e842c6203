package api

import "context"

// Recoverer returns the surviving nodes of a cluster to service.
type Recoverer interface {
	// PlanRecovery previews a recovery without starting it.
	PlanRecovery(ctx context.Context, req RecoveryRequest) (RecoveryPlan, error)
	// StartRecovery starts or resumes a recovery, which then continues without the caller.
	StartRecovery(ctx context.Context, req RecoveryRequest) (RecoveryPlan, error)
	// CancelRecovery cancels a recovery that has not begun to merge the stores.
	CancelRecovery(ctx context.Context) error
	// CompareKeys compares keys of a backup with those of the cluster.
	CompareKeys(ctx context.Context, req CompareRequest) (CompareResponse, error)
	// RecordBackupMerged records the start or the end of a merge in DataLoss.
	RecordBackupMerged(ctx context.Context, req MergeProgress) error
	// AcknowledgeLoss clears the reports of suspect buckets, lost buckets and lost hints, and returns them.
	AcknowledgeLoss(ctx context.Context) (DataLoss, error)
}

// RecoveryRequest is the body of POST /v1/recover and POST /v1/recover/plan.
type RecoveryRequest struct {
	// Lost names the members that will never return.
	Lost []string `json:"lost,omitempty"`
	// NewIdentity gives the cluster a new ID, because it is a copy of another cluster.
	NewIdentity bool `json:"new_identity,omitempty"`
	// Force ignores a process that accepts connections at the address of a lost node.
	Force bool `json:"force,omitempty"`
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
	// FinishesUpgrade means that the feature level is too old to serve, so the survivors raise it afterwards.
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
	// LastContact is set in a survivor's entry. It is when that survivor last heard from any lost node, in
	// Unix milliseconds. It can be about a minute too early.
	LastContact int64 `json:"last_contact,omitempty"`
	// Unchecked lists the addresses of a lost node that the survivor cannot reach. The caller should
	// check them, because the survivor may be cut off by a network partition.
	Unchecked []string `json:"unchecked_addresses,omitempty"`
}

// RunningNodeAdvice follows the report that a node in RecoveryRequest.Lost is running.
const RunningNodeAdvice = "a recovery would fence that node and undo its writes: fix the network, peer key or certificates instead; " +
	"if another program listens at that address, pass --force"

// SetResult replaces the predicted buckets with those that a recovered node reports.
func (p *RecoveryPlan) SetResult(s *Status) {
	p.DataLoss = DataLoss{Suspect: []int{}, Lost: []int{}}
	if s.DataLoss != nil {
		p.DataLoss = *s.DataLoss
	}
	p.Exact = s.Buckets - len(p.Suspect) - len(p.Lost)
}
