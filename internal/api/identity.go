package api

// Identity is the JSON of /v1/identity: the part of Status that a client needs to find the other
// ports of a node or gateway.
type Identity struct {
	Node      string    `json:"node"`
	Gateway   bool      `json:"gateway,omitempty"`
	Addresses Addresses `json:"addresses"`
}

// ClusterHeader is the response header with the cluster's fingerprint (package clusterid) in decimal. Responses for
// single keys lack it. It lets a client notice that an address leads to another
// cluster.
const ClusterHeader = "Unkai-Cluster"
