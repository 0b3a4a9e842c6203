package api

import "context"

// A client first requests a [Plan], and then starts the job with that plan's epoch.

// Operator performs cluster operations. Its methods may send RPCs to other nodes, and return when
// ctx ends.
type Operator interface {
	// PlanJob previews a job without starting it.
	PlanJob(ctx context.Context, req JobRequest) (Plan, error)
	// StartJob starts a job, or returns the running job if that does the same.
	StartJob(ctx context.Context, req JobRequest) (Job, error)
	Jobs(ctx context.Context) (JobList, error)
	// ControlJob applies an action such as pause or cancel to the running job.
	ControlJob(ctx context.Context, action JobAction) (JobList, error)
	// StartRepair starts anti-entropy repair on all nodes.
	StartRepair(ctx context.Context, req RepairRequest) (RepairReport, error)
	// RepairProgress reports on a repair. An empty id means the last one requested at this node.
	RepairProgress(ctx context.Context, id string) (RepairReport, error)
	// UpgradeStatus reports the release that each node runs.
	UpgradeStatus(ctx context.Context) (UpgradeStatus, error)
	// FinishUpgrade raises the feature level. After that, no node can be downgraded.
	FinishUpgrade(ctx context.Context, req FinishUpgradeRequest) (UpgradeStatus, error)
	// Indexes lists the secondary indexes and their build progress.
	Indexes(ctx context.Context) (IndexList, error)
	// ChangeIndexes adds or removes an index. It returns once all reachable members know.
	ChangeIndexes(ctx context.Context, req IndexRequest) (IndexList, error)
	Namespaces(ctx context.Context) (NamespaceList, error)
	// SetNamespace sets or removes a namespace. A change of consistency mode requires that the
	// namespace has no keys.
	SetNamespace(ctx context.Context, req NamespaceRequest) (NamespaceList, error)
	// Users lists the users and their permissions.
	Users(ctx context.Context) (Users, error)
	ChangeUsers(ctx context.Context, req UserRequest) (Users, error)
}

// JobRequest is the JSON that plans or starts a job.
type JobRequest struct {
	Kind string `json:"kind"` // attach, detach, replace, weigh, rebalance, replicas
	// Nodes holds node IDs, unique ID prefixes, peer addresses or host names. For replace, it holds
	// the old node and then the new node.
	Nodes  []string `json:"nodes,omitempty"`
	Weight int      `json:"weight,omitempty"` // 0 means unchanged
	Zone   *string  `json:"zone,omitempty"`   // nil means unchanged
	// Replicas is the new replication factor, for the kind "replicas".
	Replicas int `json:"replicas,omitempty"`
	// Epoch is that of the confirmed plan. Unless it is 0, the job starts only in that epoch.
	Epoch uint32 `json:"epoch,omitempty"`
	// GiveUpLost lets buckets that have permanently lost their quorum continue with the remaining
	// replicas. Data stored only on the detached nodes is lost. It applies to detach and rebalance.
	GiveUpLost bool `json:"give_up_lost,omitempty"`
	// DiskLost declares that the disks of the detached or replaced nodes are destroyed, so the job
	// removes the nodes instead of retiring them. The nodes must be down. No replica is discarded.
	DiskLost bool `json:"disk_lost,omitempty"`
	// Force starts the job even if it leaves keys with fewer than the configured W replicas in
	// separate failure domains, or if available buckets cannot migrate until more nodes are up.
	Force bool `json:"force,omitempty"`
}

// JobAction is the JSON that controls the running job.
type JobAction struct {
	Action string `json:"do"` // pause, resume, cancel, throttle, auto-replace
	// JobID selects the job; 0 means whichever job is running.
	JobID int `json:"job,omitempty"`
	// Throttle is in bytes per second per node; 0 means no limit. The throttle action requires it.
	Throttle int64 `json:"throttle"`
	// AutoReplaceSeconds is how long a node may be down before it is replaced; 0 means never. The
	// auto-replace action requires it.
	AutoReplaceSeconds *float64 `json:"auto_replace_seconds,omitempty"`
}

// MigrationSize is an amount of migrated data.
type MigrationSize struct {
	Buckets  int   `json:"buckets"`
	Replicas int   `json:"replicas"`
	Bytes    int64 `json:"bytes"`
}

// Plan is the preview of a job. Sizes in bytes are estimates.
type Plan struct {
	Kind   string   `json:"kind"`
	Nodes  []string `json:"nodes"`
	Peers  []string `json:"peers,omitempty"` // Last known address of each node, or ""
	Weight int      `json:"weight,omitempty"`
	Zone   *string  `json:"zone,omitempty"`
	// Replicas is the new replication factor; 0 means unchanged.
	Replicas int    `json:"replicas,omitempty"`
	Epoch    uint32 `json:"epoch"`
	Quorum   struct {
		Before Quorum `json:"before"`
		After  Quorum `json:"after"`
	} `json:"quorum"`
	Moves       MigrationSize `json:"moves"`
	Flows       []Flow        `json:"flows"`
	NodeChanges []NodeChange  `json:"shares"`
	// NodeTolerance is how many more arbitrary nodes can fail. ZoneTolerance is the same for whole
	// zones, or nil if there are no zones.
	NodeTolerance ToleranceChange  `json:"survives"`
	ZoneTolerance *ToleranceChange `json:"survives_zones"`
	// Throttle is in bytes per second per node; 0 means no limit. EstimatedSeconds is based on the
	// throttle or on the last unthrottled job; 0 means unknown.
	Throttle         int64    `json:"throttle"`
	EstimatedSeconds float64  `json:"seconds"`
	EstimateBasis    string   `json:"seconds_by,omitempty"` // throttle, last
	Warnings         []string `json:"warnings"`
	// BlockingWarnings are the warnings that prevent the job from starting without Force.
	BlockingWarnings []string `json:"refused,omitempty"`
	// GivenUpBuckets counts the buckets that may lose acknowledged writes.
	GivenUpBuckets int `json:"given_up,omitempty"`
	// NoOpReason is set if nothing is planned, because the change is done or already running.
	NoOpReason string `json:"already,omitempty"`
	// Names maps node IDs to host names, for the nodes that have one. See Node.Name.
	Names map[string]string `json:"names,omitempty"`
}

// ToleranceChange is the number of failures tolerated before, during and after a job. A value of -1
// means that some keys are unavailable even without a further failure.
type ToleranceChange struct {
	Before int `json:"before"`
	During int `json:"during"`
	After  int `json:"after"`
}

// Flow is the data that one node transfers to another.
type Flow struct {
	From     string `json:"from"` // Empty if no source is alive
	FromPeer string `json:"from_peer,omitempty"`
	To       string `json:"to"`
	ToPeer   string `json:"to_peer,omitempty"`
	Buckets  int    `json:"buckets"`
	Bytes    int64  `json:"bytes"`
}

// NodeChange is the effect of a plan on one node.
type NodeChange struct {
	Node           string  `json:"node"`
	Peer           string  `json:"peer"`
	State          string  `json:"state"` // After the job
	Weight         int     `json:"weight"`
	ReplicasBefore int     `json:"replicas_before"`
	ReplicasAfter  int     `json:"replicas_after"`
	IdealAfter     float64 `json:"replicas_ideal"` // By weight
	IdealBefore    float64 `json:"replicas_ideal_before"`
	// Bytes is the size of keys and values. StoreBytes is the disk space or memory needed for them,
	// extrapolated from current use; 0 means unknown.
	Bytes      SizeChange `json:"bytes"`
	StoreBytes SizeChange `json:"store"`
}

// SizeChange is a node's data size before a job, at its peak, and after the job.
type SizeChange struct {
	Before int64 `json:"before"`
	Peak   int64 `json:"peak"`
	After  int64 `json:"after"`
}

// JobList is the JSON of /v1/jobs.
type JobList struct {
	Epoch    uint32 `json:"epoch"`
	Throttle int64  `json:"throttle"` // Bytes per second per node; 0 means no limit
	// AutoReplaceSeconds is how long a node may be down before it is replaced; 0 means never.
	AutoReplaceSeconds float64 `json:"auto_replace_seconds"`
	Running            *Job    `json:"running"` // nil if no job is running
	Ended              []Job   `json:"ended"`   // Recent jobs, oldest first
	// Indexing reports whether the responding node is building an index.
	Indexing bool `json:"indexing,omitempty"`
}

// Job describes a running or ended job.
type Job struct {
	ID     int      `json:"id"` // 0 if there was nothing to do
	Kind   string   `json:"kind"`
	Nodes  []string `json:"nodes"`
	Peers  []string `json:"peers,omitempty"` // Last known address of each node, or ""
	Weight int      `json:"weight,omitempty"`
	Zone   *string  `json:"zone,omitempty"`
	// Replicas is the new replication factor; 0 means unchanged.
	Replicas int    `json:"replicas,omitempty"`
	Auto     bool   `json:"auto"` // Started automatically
	State    string `json:"state"`
	// UnresponsiveNodes are the nodes whose failure made the cluster cancel the job. It is empty if
	// an operator cancelled the job.
	UnresponsiveNodes []string `json:"missed,omitempty"`
	// ReturnedNode is set if the cluster cancelled an automatic replacement because this node,
	// presumed dead, came back.
	ReturnedNode string        `json:"returned,omitempty"`
	StartedAt    int64         `json:"begun"` // Unix milliseconds
	EndedAt      int64         `json:"ended,omitempty"`
	Planned      MigrationSize `json:"planned"`
	Migrated     MigrationSize `json:"moved"`
	// ExpectedSeconds is the initial estimate of the duration without pauses; 0 means unknown.
	ExpectedSeconds float64 `json:"seconds_expected,omitempty"`
	PausedSeconds   float64 `json:"seconds_paused,omitempty"`
	// Progress is the fraction of replicas migrated, from 0 to 1. It counts buckets instead if the
	// job creates no new replicas. SecondsLeft is extrapolated from the recent rate; 0
	// means unknown, for example while the job is paused or waits for a node.
	Progress    float64 `json:"progress"`
	SecondsLeft float64 `json:"seconds_left,omitempty"`
	// Rate is the mean throughput over the last 30 seconds, in bytes per second.
	Rate float64 `json:"bytes_per_second,omitempty"`
	// WaitReasons explains what a running job is waiting for.
	WaitReasons []string `json:"waits,omitempty"`
	// Blocked means that a running job needs a node or an operator to act, and not just more time.
	// A pause does not set it.
	Blocked bool `json:"blocked,omitempty"`
	// WaitsForDownNode means that some buckets cannot migrate until an unreachable node returns.
	WaitsForDownNode bool `json:"-"`
	// Throttled lists the nodes that slow their transfers to protect clients or receivers.
	Throttled []ThrottledNode `json:"slowed,omitempty"`
	// RetiredNodes lists the nodes of an ended job that are now retired. See NodeList.Retired.
	RetiredNodes []string `json:"retired,omitempty"`
	// Names maps node IDs to host names, for the nodes that have one. See Node.Name.
	Names map[string]string `json:"names,omitempty"`
}

// ThrottledNode is a node that limits its transfer rate.
type ThrottledNode struct {
	Node         string  `json:"node"`
	Rate         int64   `json:"bytes_per_second"` // The current limit
	LatencyRatio float64 `json:"strain"`           // Client latency relative to before the job
	SlowDisk     bool    `json:"disk"`             // A receiver's disk is slow
	// Rebuilding means that the node restores missing replicas, which has priority over client latency.
	Rebuilding bool `json:"rebuilding,omitempty"`
}

// The states of a job.
const (
	JobRunning    = "running"
	JobPaused     = "paused"
	JobCancelling = "cancelling"
	JobDone       = "done"
	JobCancelled  = "cancelled"
)
