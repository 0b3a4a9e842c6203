package api

import "fmt"

// RepairRequest is the JSON that starts an anti-entropy repair.
type RepairRequest struct {
	Bucket *int `json:"bucket,omitempty"` // nil means all buckets
}

// RepairReport is the JSON of /v1/repair: the cluster-wide progress and results of a requested repair.
type RepairReport struct {
	ID        string `json:"id"`    // Empty if the responding node knows of no repair
	StartedAt int64  `json:"begun"` // Unix milliseconds
	Running   bool   `json:"running"`
	Buckets   int    `json:"buckets"` // Buckets in scope
	// Compared counts the finished buckets, whether or not their replicas ended up equal.
	Compared int `json:"compared"`
	Equal    int `json:"equal"`
	// Busy counts the Equal buckets that were being written during every comparison. Their
	// differences were repaired, and later writes are still in flight.
	Busy     int `json:"busy"`
	Differed int `json:"differed"` // Buckets that differed initially
	// Unrepaired lists the buckets that could not be compared or repaired.
	Unrepaired  []UnrepairedBuckets `json:"unequal"`
	RecordsSent int64               `json:"brought"` // Records copied to replicas that lacked them
	Rounds      int64               `json:"settled"` // Keys that needed a CASPaxos round
	Failed      int64               `json:"failed"`  // Records that a replica failed to store
	Bytes       int64               `json:"bytes"`   // Bytes exchanged for buckets that differed
	// Progress is the fraction of buckets finished, from 0 to 1. SecondsLeft is extrapolated from
	// the rate so far; 0 means unknown.
	Progress    float64 `json:"progress"`
	SecondsLeft float64 `json:"seconds_left,omitempty"`
	// Unresponsive lists the nodes that did not report on the repair.
	Unresponsive []UnresponsiveNode `json:"silent"`
}

// UnrepairedBuckets groups the buckets whose repair failed for the same reason.
type UnrepairedBuckets struct {
	Reason   string `json:"why"`
	Buckets  int    `json:"buckets"`
	Examples []int  `json:"some"` // The first few bucket numbers
}

// UnresponsiveNode is a node that did not report on a repair.
type UnresponsiveNode struct {
	Node   string `json:"node"`
	Alive  bool   `json:"alive"` // It may still be repairing and respond later
	Reason string `json:"why"`
}

// DescribeDifferences returns a clause about the last comparison, or "" if no key differed.
func (r *RepairStatus) DescribeDifferences() string {
	if r.Unreconciled == 0 {
		return ""
	}
	return fmt.Sprintf("; %d keys differed in the last comparison", r.Unreconciled)
}
