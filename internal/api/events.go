package api

// EventList is the JSON of /v1/events: recent events, newest first.
type EventList struct {
	Events []Event `json:"events"`
	// Unresponsive lists the nodes that did not return their events.
	Unresponsive []string `json:"unresponsive,omitempty"`
	// AuditHidden means that audit events are omitted, because the client lacks the operate
	// permission.
	AuditHidden bool `json:"audit_hidden,omitempty"`
}

// Event is an audited request, or a change in the state of a node or job.
type Event struct {
	Time int64  `json:"time"` // Unix milliseconds
	Kind string `json:"kind"` // EventAudit, EventNode or EventJob
	// Action is what happened, such as "flush_all", "user add", "node down" or "job started".
	Action string `json:"action"`
	// Target is the object of the action, such as a username, a key prefix, a node or a job.
	Target string `json:"target,omitempty"`
	// Detail holds the parameters of the action. It never holds a password or its hash.
	Detail string `json:"detail,omitempty"`
	// Node is the ID of the node that recorded the event. A gateway's own list omits it.
	Node string `json:"node,omitempty"`

	// The remaining fields are set only for audit events.

	Outcome string `json:"outcome,omitempty"`
	Error   string `json:"error,omitempty"`   // The reason for any outcome other than OutcomeOK
	User    string `json:"user,omitempty"`    // Empty if the client is not authenticated
	Client  string `json:"client,omitempty"`  // The client's address
	Gateway string `json:"gateway,omitempty"` // The gateway that received the request, if any
}

// The kinds of events.
const (
	EventAudit = "audit"
	EventNode  = "node"
	EventJob   = "job"
)

// The outcomes of an audited request.
const (
	OutcomeOK       = "ok"
	OutcomeDenied   = "denied"   // Not authenticated, not permitted or disabled
	OutcomeRejected = "rejected" // Invalid, or in conflict with the state of the cluster
	OutcomeFailed   = "failed"
	OutcomeInDoubt  = "in doubt"
)
