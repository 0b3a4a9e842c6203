package api

import "context"

// Operator is what can be asked of a cluster. Each method may ask other nodes,
// and ends with ctx.
type Operator interface {
	// PlanJob tells what a change would do, and does nothing.
	PlanJob(ctx context.Context, w JobRequest) (Plan, error)
	// StartJob begins a job, or tells of the one that does the same already.
	StartJob(ctx context.Context, w JobRequest) (Job, error)
	Jobs(ctx context.Context) (JobList, error)
	// ControlJob changes how the running job goes on.
	ControlJob(ctx context.Context, o JobAction) (JobList, error)
	// StartRepair has all nodes compare their buckets now, and mend what differs.
	StartRepair(ctx context.Context, w RepairRequest) (RepairRun, error)
	// RepairProgress tells how far a repair is; "": the last one that the node was asked for.
	RepairProgress(ctx context.Context, id string) (RepairRun, error)
	// UpgradeStatus tells which releases the nodes run.
	UpgradeStatus(ctx context.Context) (UpgradeStatus, error)
	// FinishUpgrade ends one: no node can go back then.
	FinishUpgrade(ctx context.Context, f FinishUpgradeRequest) (UpgradeStatus, error)
	// Indexes tells which there are, and how far they are built.
	Indexes(ctx context.Context) (IndexList, error)
	// ChangeIndexes adds one or removes one. All members that can be reached know it then.
	ChangeIndexes(ctx context.Context, w IndexRequest) (IndexList, error)
	// Namespaces tells which there are.
	Namespaces(ctx context.Context) (NamespaceList, error)
	// SetNamespace sets or removes one. Where that changes what is promised of its keys, there
	// may be none.
	SetNamespace(ctx context.Context, w NamespaceRequest) (NamespaceList, error)
	// Users tells who may do what.
	Users(ctx context.Context) (Users, error)
	ChangeUsers(ctx context.Context, w UserRequest) (Users, error)
}

// JobRequest is the JSON that asks for a plan, or for a job.
type JobRequest struct {
	Kind string `json:"kind"` // attach, detach, replace, weigh, rebalance, replicas
	// Nodes are ids, unique beginnings of ids, or addresses for other nodes. For
	// replace they are the old one and the new one.
	Nodes  []string `json:"nodes,omitempty"`
	Weight int      `json:"weight,omitempty"` // 0: as it is
	Zone   *string  `json:"zone,omitempty"`   // null: as it is
	// Replicas of each key from then on, for replicas.
	Replicas int `json:"replicas,omitempty"`
	// Epoch of the plan that was agreed to: the job begins only if that is the
	// present one still. 0: whatever it is.
	Epoch uint32 `json:"epoch,omitempty"`
	// GiveUpLost lets buckets that have lost their quorum for good go on with what is
	// left, without what the nodes that are detached alone hold. For detach and
	// rebalance.
	GiveUpLost bool `json:"give_up_lost,omitempty"`
	// Force begins it though keys are left with fewer replicas than W, as configured, in
	// safe distance, or buckets that work now cannot move until more nodes are alive.
	Force bool `json:"force,omitempty"`
}

// JobAction is the JSON that steers the running job.
type JobAction struct {
	Action string `json:"do"` // pause, resume, cancel, throttle, auto-replace
	// JobID is the one that is meant; 0: whichever runs.
	JobID int `json:"job,omitempty"`
	// Throttle is in bytes a second for each node; 0: none. To throttle wants it said.
	Throttle int64 `json:"throttle"`
	// AutoReplaceSeconds is after how many seconds of silence a node is replaced by itself; 0:
	// never. To auto-replace wants it said.
	AutoReplaceSeconds *float64 `json:"auto_replace_seconds,omitempty"`
}

// MigrationSize is how much moves.
type MigrationSize struct {
	Buckets  int   `json:"buckets"`
	Replicas int   `json:"replicas"`
	Bytes    int64 `json:"bytes"`
}

// Plan is the JSON of a plan. Bytes are estimates.
type Plan struct {
	Kind   string   `json:"kind"`
	Nodes  []string `json:"nodes"`
	Peers  []string `json:"peers,omitempty"` // where each of them was seen last; "": nobody knows
	Weight int      `json:"weight,omitempty"`
	Zone   *string  `json:"zone,omitempty"`
	// Replicas that each key gets by it; 0: as many as before.
	Replicas int    `json:"replicas,omitempty"`
	Epoch    uint32 `json:"epoch"`
	Quorum   struct {
		Before Quorum `json:"before"`
		After  Quorum `json:"after"`
	} `json:"quorum"`
	Moves       MigrationSize `json:"moves"`
	Flows       []Flow        `json:"flows"`
	NodeChanges []NodeChange  `json:"shares"`
	// NodeTolerance is how many more nodes may fail, whichever they are, and ZoneTolerance how
	// many whole zones; null: there are none.
	NodeTolerance ToleranceChange  `json:"survives"`
	ZoneTolerance *ToleranceChange `json:"survives_zones"`
	// Throttle is in bytes a second for each node; 0: there is none. Seconds is what the
	// job takes, about, by the throttle or by the last job that had none; 0: nobody knows.
	Throttle         int64    `json:"throttle"`
	EstimatedSeconds float64  `json:"seconds"`
	EstimateBasis    string   `json:"seconds_by,omitempty"` // throttle, last
	Warnings         []string `json:"warnings"`
	// BlockingWarnings are those of the warnings for which it does not begin without force.
	BlockingWarnings []string `json:"refused,omitempty"`
	// GivenUpBuckets are the buckets that may lose acknowledged writes.
	GivenUpBuckets int `json:"given_up,omitempty"`
	// NoOpReason says that it is so, or that the running job does it; then nothing is planned.
	NoOpReason string `json:"already,omitempty"`
}

// ToleranceChange is how many may fail before, during and after a change before some keys cannot be
// read and written; -1: some cannot be anyway.
type ToleranceChange struct {
	Before int `json:"before"`
	During int `json:"during"`
	After  int `json:"after"`
}

// Flow is what one node brings to another.
type Flow struct {
	From     string `json:"from"` // "": nobody who is alive
	FromPeer string `json:"from_peer,omitempty"`
	To       string `json:"to"`
	ToPeer   string `json:"to_peer,omitempty"`
	Buckets  int    `json:"buckets"`
	Bytes    int64  `json:"bytes"`
}

// NodeChange is what a plan means for one node.
type NodeChange struct {
	Node           string  `json:"node"`
	Peer           string  `json:"peer"`
	State          string  `json:"state"` // afterwards
	Weight         int     `json:"weight"`
	ReplicasBefore int     `json:"replicas_before"`
	ReplicasAfter  int     `json:"replicas_after"`
	IdealAfter     float64 `json:"replicas_ideal"` // afterwards, by its weight
	// IdealBefore is what it should have held so far.
	IdealBefore float64 `json:"replicas_ideal_before"`
	// Bytes are those of keys and values, and Store what the store takes for them on the
	// disk or in memory, by what it takes now; 0: nobody knows.
	Bytes      SizeChange `json:"bytes"`
	StoreBytes SizeChange `json:"store"`
}

// SizeChange is how much a node holds before a change and after it, and at most meanwhile.
type SizeChange struct {
	Before int64 `json:"before"`
	Peak   int64 `json:"peak"`
	After  int64 `json:"after"`
}

// JobList is the JSON of /v1/jobs.
type JobList struct {
	Epoch    uint32 `json:"epoch"`
	Throttle int64  `json:"throttle"` // bytes a second for each node; 0: none
	// AutoReplaceSeconds is after how many seconds of silence a node is replaced by itself; 0:
	// never.
	AutoReplaceSeconds float64 `json:"auto_replace_seconds"`
	Running            *Job    `json:"running"` // null: none
	Ended              []Job   `json:"ended"`   // the last ones, the latest at the end
	// Indexing says that the node that was asked is building an index; see Indexes.
	Indexing bool `json:"indexing,omitempty"`
}

// Job is one of them.
type Job struct {
	ID     int      `json:"id"` // 0: nothing was to be done
	Kind   string   `json:"kind"`
	Nodes  []string `json:"nodes"`
	Peers  []string `json:"peers,omitempty"` // where each of them was seen last; "": nobody knows
	Weight int      `json:"weight,omitempty"`
	Zone   *string  `json:"zone,omitempty"`
	// Replicas that each key gets by it; 0: as many as before.
	Replicas int    `json:"replicas,omitempty"`
	Auto     bool   `json:"auto"` // nobody has asked for it
	State    string `json:"state"`
	// UnresponsiveNodes are the nodes for whose silence the cluster itself has cancelled it; none: an
	// operator has, if it was.
	UnresponsiveNodes []string `json:"missed,omitempty"`
	// ReturnedNode is the node for whose death it had begun by itself, if the cluster itself has
	// cancelled it since that one was back.
	ReturnedNode string        `json:"returned,omitempty"`
	StartedAt    int64         `json:"begun"` // milliseconds since 1970
	EndedAt      int64         `json:"ended,omitempty"`
	Planned      MigrationSize `json:"planned"`
	Migrated     MigrationSize `json:"moved"`
	// ExpectedSeconds is how many seconds it was thought to take, without pauses; 0: nobody knew.
	// Rested is for how long it was paused.
	ExpectedSeconds float64 `json:"seconds_expected,omitempty"`
	PausedSeconds   float64 `json:"seconds_paused,omitempty"`
	// Progress is the part of the replicas that has moved, from 0 to 1, or of the buckets
	// when there are only to be fewer replicas, and Left
	// the seconds that the rest will take if it goes on as lately; 0: nobody knows, as
	// while it is paused, or waits for somebody.
	Progress    float64 `json:"progress"`
	SecondsLeft float64 `json:"seconds_left,omitempty"`
	// Rate is how many bytes it has moved in a second, in the mean of the last half minute.
	Rate float64 `json:"bytes_per_second,omitempty"`
	// WaitReasons is what a job that runs waits for.
	WaitReasons []string `json:"waits,omitempty"`
	// Throttled are the nodes that bring less than they could, for their clients' sake or
	// their receivers'.
	Throttled []ThrottledNode `json:"slowed,omitempty"`
}

// ThrottledNode is a node that brings less than it could.
type ThrottledNode struct {
	Node         string  `json:"node"`
	Rate         int64   `json:"bytes_per_second"` // at which it may
	LatencyRatio float64 `json:"strain"`           // how many times as long as before it clients wait
	SlowDisk     bool    `json:"disk"`             // a receiver's is slow
}

// The states of a job.
const (
	JobRunning    = "running"
	JobPaused     = "paused"
	JobCancelling = "cancelling"
	JobDone       = "done"
	JobCancelled  = "cancelled"
)
