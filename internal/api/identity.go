package api

// Identity is the JSON of /v1/identity: the part of Status that a client needs to find the other
// ports of a node or gateway.
type Identity struct {
	Node      string    `json:"node"`
	Gateway   bool      `json:"gateway,omitempty"`
	Addresses Addresses `json:"addresses"`
}

// ClusterHeader is the response header with the cluster's fingerprint in decimal. Responses for
// single keys and those of releases before 0.4.0 lack it.
const ClusterHeader = "Unkai-Cluster"
