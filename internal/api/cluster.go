package api

import (
	"context"
	"time"
)

// ClusterInspector is what a node knows of the others. Each method may ask them, and ends
// with ctx.
type ClusterInspector interface {
	Nodes(ctx context.Context) (NodeList, error)
	Locate(key []byte) (Location, error)
	Explain(ctx context.Context, key []byte) (Explanation, error)
	HotKeys(ctx context.Context) (HotKeys, error)
	// SlowOperations also sets how long an operation takes that is remembered, unless that is 0.
	SlowOperations(ctx context.Context, above time.Duration) (SlowLog, error)
	History(ctx context.Context) (History, error)
}

// NodeList is the JSON of /v1/nodes.
type NodeList struct {
	Cluster   string   `json:"cluster"`
	Epoch     uint32   `json:"epoch"`
	Quorum    Quorum   `json:"quorum"`
	Buckets   int      `json:"buckets"`
	Migrating int      `json:"moving"` // buckets on their way to other replicas
	Job       *Job     `json:"job,omitempty"`
	Managers  []string `json:"managers"`
	// AutoReplaceSeconds is after how many seconds of silence a node is replaced by itself; 0:
	// never.
	AutoReplaceSeconds float64 `json:"auto_replace_seconds"`
	// FaultTolerance is what the cluster does and survives.
	FaultTolerance *FaultTolerance `json:"survival,omitempty"`
	// ToleratedFailures is how many more nodes may fail, whichever they are, before some
	// bucket cannot be read and written; below 0: some cannot be now.
	ToleratedFailures int `json:"survives"`
	// Gateways are connected to the node that was asked, as all are to each node.
	Gateways int `json:"gateways"`
	// Unavailable is how many buckets cannot be read and written now.
	Unavailable int `json:"unavailable"`
	// LiveReplicas is how many replicas of the buckets answer, the fewest first.
	LiveReplicas []LiveReplicaCount `json:"answering"`
	Nodes        []Node             `json:"nodes"`
}

// LiveReplicaCount says of how many buckets so many replicas answer.
type LiveReplicaCount struct {
	Replicas int `json:"replicas"`
	Buckets  int `json:"buckets"`
}

// Node is one member. Of one that does not answer, the parts from Listen on are
// missing.
type Node struct {
	ID          string `json:"id"`
	Peer        string `json:"peer"` // where it was last
	Zone        string `json:"zone,omitempty"`
	Weight      int    `json:"weight"`
	State       string `json:"state"`
	Manual      bool   `json:"manual,omitempty"` // an operator attaches it
	Incarnation uint32 `json:"incarnation"`
	Manager     bool   `json:"manager"`
	Alive       bool   `json:"alive"`
	Replicas    int    `json:"replicas"` // buckets it holds: those that follow together
	Present     int    `json:"present"`  // of which it is a replica
	Joining     int    `json:"joining"`  // that come to it
	Leaving     int    `json:"leaving"`  // that it has given away and has yet to drop
	// IdealReplicas is how many it should hold by its weight.
	IdealReplicas      float64 `json:"ideal"`
	CoordinatedBuckets int     `json:"coordinates"`

	// Forecast is what becomes of it by itself, as far as the first manager has told.
	Forecast *Forecast `json:"prospect,omitempty"`
	// Link is the way from the node that tells it to this one.
	Link *Link `json:"link,omitempty"`

	Listen      string `json:"listen,omitempty"`
	HTTP        string `json:"http,omitempty"`
	Epoch       uint32 `json:"epoch,omitempty"`
	Store       string `json:"store,omitempty"` // "disk" or "memory"
	Sync        string `json:"sync,omitempty"`  // of a store on disk, as --sync
	Items       int64  `json:"items"`
	Bytes       int64  `json:"bytes"`
	Used        int64  `json:"used"`
	Limit       int64  `json:"limit"`
	Connections int64  `json:"connections"`
	Problem     string `json:"problem,omitempty"` // why it does not serve, or not as it should
}

// Location is the JSON of /v1/locate.
type Location struct {
	Key         string   `json:"key"`
	Hash        string   `json:"hash"`
	Bucket      int      `json:"bucket"`
	Epoch       uint32   `json:"epoch"` // of the bucket
	Replicas    []string `json:"replicas"`
	Joining     []string `json:"joining,omitempty"`
	Coordinator string   `json:"coordinator"` // the first replica that is alive
}

// Explanation is the JSON of /v1/explain.
type Explanation struct {
	Location
	States []ReplicaState `json:"held"`
	// AlwaysWritable says that Held.Versions has all versions. The other fields of Held describe
	// the value that a get returns, and Held.Promise is a digest of the versions.
	AlwaysWritable bool `json:"always_writable,omitempty"`
}

// ReplicaState is what one replica holds of a key.
type ReplicaState struct {
	Node      string `json:"node"`
	Error     string `json:"error,omitempty"` // then the rest is missing
	Exists    bool   `json:"exists"`
	Tombstone bool   `json:"tombstone"`
	Flushed   bool   `json:"flushed"` // by a flush_all: nobody sees it
	Ballot    string `json:"ballot"`
	Promise   string `json:"promise"`
	Epoch     uint32 `json:"epoch"` // in which it was accepted
	CAS       uint64 `json:"cas"`
	Flags     uint32 `json:"flags"`
	Expiry    int64  `json:"expiry"` // milliseconds since 1970; 0: never
	Size      int    `json:"size"`
	Checksum  string `json:"checksum"` // crc32c of the value

	Versions []KeyVersion `json:"versions,omitempty"` // of an always writable key
}

// KeyVersion is one version of an always writable key. A replica that has several values holds
// siblings, or the parts of a counter.
type KeyVersion struct {
	ID        string `json:"id"` // counter.seat of the write
	Tombstone bool   `json:"tombstone"`
	Flushed   bool   `json:"flushed"`
	Counter   bool   `json:"counter"`
	Flags     uint32 `json:"flags"`
	Expiry    int64  `json:"expiry"` // milliseconds since 1970; 0: never
	Size      int    `json:"size"`
	Checksum  string `json:"checksum"` // crc32c of the value
}
