package api

// DataLoss lists the buckets that a recovery could not restore exactly. A cluster reports it until an
// operator runs unkai recover --acknowledge.
type DataLoss struct {
	Suspect []int `json:"suspect_buckets"` // May lack acknowledged writes
	Lost    []int `json:"lost_buckets"`    // Restarted empty
}
