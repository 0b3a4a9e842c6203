package api

// UnderReplication describes the buckets that have lost a replica which is not yet replaced. Their fault tolerance
// is reduced. A replica is lost if its data is gone, not if its node is only down.
type UnderReplication struct {
	Buckets int `json:"buckets"`
	// Command restores the replicas. It is empty if the operator only has to wait.
	Command string `json:"command,omitempty"`
	// Remedy is Command, or else what the operator should wait for.
	Remedy string `json:"remedy"`
}

// DescribeRetired explains the state of a retired node. See FaultTolerance.HandoffPending.
func (ft *FaultTolerance) DescribeRetired(id string) string {
	text := "node " + id + " stores no buckets. If it returns, it hands off its writes to always-writable keys and leaves. " +
		"Until then, tombstones of such keys use space"
	if ft.Managers.Spare < 0 { // A detach needs a majority of the managers
		return text
	}
	return text + ". If its disk is lost, run 'unkai detach " + id + " --disk-lost'"
}
