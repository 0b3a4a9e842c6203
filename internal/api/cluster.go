package api

import (
	"cmp"
	"context"
	"time"
)

// ClusterInspector reports on the whole cluster. Its methods may send RPCs to other nodes, and
// return when ctx ends.
type ClusterInspector interface {
	Nodes(ctx context.Context) (NodeList, error)
	Locate(key []byte) (Location, error)
	Explain(ctx context.Context, key []byte) (Explanation, error)
	HotKeys(ctx context.Context) (HotKeys, error)
	// SlowOperations returns the slow log. A nonzero threshold also becomes the new threshold on
	// all nodes.
	SlowOperations(ctx context.Context, threshold time.Duration) (SlowLog, error)
	History(ctx context.Context) (History, error)
}

// NodeList is the JSON of /v1/nodes.
type NodeList struct {
	// Verdict includes the findings that the other nodes have about themselves.
	Verdict
	Cluster      string   `json:"cluster"`
	Epoch        uint32   `json:"epoch"`
	Quorum       Quorum   `json:"quorum"`
	Buckets      int      `json:"buckets"`
	Migrating    int      `json:"moving"` // Buckets that are migrating to other replicas
	Job          *Job     `json:"job,omitempty"`
	Managers     []string `json:"managers"`
	FeatureLevel int      `json:"level"`
	// AutoReplaceSeconds is how long a node may be down before it is replaced; 0 means never.
	AutoReplaceSeconds float64         `json:"auto_replace_seconds"`
	FaultTolerance     *FaultTolerance `json:"survival,omitempty"`
	// ToleratedFailures is how many more arbitrary nodes can fail before a bucket becomes
	// unavailable. It is negative if a bucket is already unavailable.
	ToleratedFailures int `json:"survives"`
	// Gateways counts the gateways connected to the responding node. Gateways connect to all nodes.
	Gateways int `json:"gateways"`
	// GatewayList describes those gateways.
	GatewayList []Gateway `json:"gateway_list,omitempty"`
	// DisconnectedGateways lists the gateways that the cluster expects, but that are not connected to that node.
	DisconnectedGateways []DisconnectedGateway `json:"disconnected_gateways,omitempty"`
	// HasHashTags means that a namespace has hash tags. Node.Items counts the keys of each tag as one.
	HasHashTags bool `json:"hash_tags,omitempty"`
	// LastBackupAt is when the last backup of all keys completed, in Unix milliseconds; 0 if unknown.
	LastBackupAt int64 `json:"last_backup_at,omitempty"`
	// Unavailable counts the buckets that lack a read or write quorum.
	Unavailable int `json:"unavailable"`
	// LiveReplicas is a histogram of buckets by number of live replicas, in ascending order.
	LiveReplicas []LiveReplicaCount `json:"answering"`
	Nodes        []Node             `json:"nodes"`
	// Retired holds the nodes in FaultTolerance.HandoffPending. Nodes does not include them. They are down and
	// their buckets have moved, but they may still hold writes that no other node has.
	Retired []Node `json:"retired,omitempty"`
}

// LiveReplicaCount is the number of buckets that have a given number of live replicas.
type LiveReplicaCount struct {
	Replicas int `json:"replicas"`
	Buckets  int `json:"buckets"`
}

// Node describes a cluster member. If it did not respond, Problem gives the reason, and the other fields
// from Listen on are unset.
type Node struct {
	ID   string `json:"id"`
	Peer string `json:"peer"` // Last known peer address
	// Name is the configured host name and peer port, such as db2:11011, if the node has one.
	Name        string `json:"name,omitempty"`
	Zone        string `json:"zone,omitempty"`
	Weight      int    `json:"weight"`
	State       string `json:"state"`
	Manual      bool   `json:"manual,omitempty"` // Attached only by an operator
	Incarnation uint32 `json:"incarnation"`
	Manager     bool   `json:"manager"`
	Alive       bool   `json:"alive"`
	Replicas    int    `json:"replicas"` // Present + Joining + Leaving
	Present     int    `json:"present"`  // Buckets of which it is a current replica
	Joining     int    `json:"joining"`  // Buckets migrating to it, or queued to do so
	Leaving     int    `json:"leaving"`  // Buckets that have moved away but still send it writes
	// IdealReplicas is the number of buckets that corresponds to the node's weight.
	IdealReplicas      float64 `json:"ideal"`
	CoordinatedBuckets int     `json:"coordinates"` // Buckets of which it is the first replica, even if it is down

	// Forecast is the automatic action that the leader has announced for the node.
	Forecast *Forecast `json:"prospect,omitempty"`
	// Link describes the connection from the responding node to this node.
	Link *Link `json:"link,omitempty"`
	// DownSeconds is the longest time for which a running node has been unable to reach this one.
	DownSeconds float64 `json:"down_seconds,omitempty"`

	Listen      string `json:"listen,omitempty"`
	HTTP        string `json:"http,omitempty"`
	Epoch       uint32 `json:"epoch,omitempty"`
	Store       string `json:"store,omitempty"` // "disk" or "memory"
	Sync        string `json:"sync,omitempty"`  // The --sync policy of a disk store
	Items       int64  `json:"items"`
	Bytes       int64  `json:"bytes"` // Size of the items
	Used        int64  `json:"used"`  // Memory or disk space that the store uses
	Limit       int64  `json:"limit"` // Maximum of Used; 0 means none
	Connections int64  `json:"connections"`
	Problem     string `json:"problem,omitempty"` // Why the node is not serving or is degraded
	// Finding is the code of the first finding that Problem describes, if there is one.
	Finding string `json:"finding,omitempty"`

	// ClientAddresses are the addresses that the node advertises. Listen is the address to which its memcached port
	// is bound, which can be a wildcard.
	ClientAddresses ClientAddresses `json:"client_addresses,omitzero"`
	// RedisProblems describes the last hour's refused commands, and a collection near the size limit.
	RedisProblems []string `json:"redis_problems,omitempty"`
	// RedisRefusals has the refused commands of RedisProblems as fields.
	RedisRefusals []Refusal `json:"redis_refusals,omitempty"`
	Process       *Process  `json:"process,omitempty"`
	// ServedRate estimates the operations per second that the node has recently run for the clients of
	// any node or gateway. Each operation counts on one node.
	ServedRate float64 `json:"served_per_second,omitempty"`
}

// ClientAddresses are the addresses at which clients reach a node. That of a disabled port is empty.
type ClientAddresses struct {
	Memcached string `json:"memcached,omitempty"`
	Redis     string `json:"redis,omitempty"`
	Sentinel  string `json:"sentinel,omitempty"`
}

// Address returns the node's host name and port, or else its peer address.
func (n *Node) Address() string { return cmp.Or(n.Name, n.Peer) }

// Location is the JSON of /v1/locate. While the bucket migrates, Joining is its whole future replica set.
// Coordinator can be a slow node, which requests avoid.
type Location struct {
	Key         string   `json:"key"`
	Group       string   `json:"group,omitempty"` // The record that holds the key, if its namespace has hash tags
	Hash        string   `json:"hash"`
	Bucket      int      `json:"bucket"`
	Epoch       uint32   `json:"epoch"` // The bucket's epoch
	Replicas    []string `json:"replicas"`
	Joining     []string `json:"joining,omitempty"`
	Coordinator string   `json:"coordinator"` // The replica to which this node sends writes first
}

// Explanation is the JSON of /v1/explain.
type Explanation struct {
	Location
	States []ReplicaState `json:"held"`
	// AlwaysWritable means that ReplicaState.Versions lists all versions. The other fields of a
	// state then describe the value that a get returns, and Promise is a digest of the versions.
	AlwaysWritable bool `json:"always_writable,omitempty"`
}

// ReplicaState is one replica's record of a key.
type ReplicaState struct {
	Node      string `json:"node"`
	Error     string `json:"error,omitempty"` // If set, the fields below are unset
	Exists    bool   `json:"exists"`
	Tombstone bool   `json:"tombstone"`
	Flushed   bool   `json:"flushed"` // Hidden by flush_all
	Ballot    string `json:"ballot"`
	Promise   string `json:"promise"`
	Epoch     uint32 `json:"epoch"` // Epoch in which the record was accepted
	CAS       uint64 `json:"cas"`
	Flags     uint32 `json:"flags"`
	Expiry    int64  `json:"expiry"` // Unix milliseconds; 0 means never
	Size      int    `json:"size"`
	Checksum  string `json:"checksum"` // crc32c of the value

	Versions []KeyVersion `json:"versions,omitempty"` // Only for always-writable keys
}

// KeyVersion is one version of an always-writable key. Multiple values on one replica are siblings
// or the parts of a counter.
type KeyVersion struct {
	ID        string `json:"id"` // The write's counter and proposer ID (seat), as COUNTER.SEAT
	Tombstone bool   `json:"tombstone"`
	Flushed   bool   `json:"flushed"`
	Counter   bool   `json:"counter"`
	Flags     uint32 `json:"flags"`
	Expiry    int64  `json:"expiry"` // Unix milliseconds; 0 means never
	Size      int    `json:"size"`
	Checksum  string `json:"checksum"` // crc32c of the value
}
