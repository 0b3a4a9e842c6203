package api

import (
	"cmp"
	"strings"
)

// EventList is the JSON of /v1/events: recent events, newest first.
type EventList struct {
	Events []Event `json:"events"`
	// Unresponsive lists the nodes that did not return their events.
	Unresponsive []string `json:"unresponsive,omitempty"`
	// AuditHidden means that audit events are omitted, because the client lacks the operate
	// permission.
	AuditHidden bool `json:"audit_hidden,omitempty"`
}

// Event is an audited request, or a change in the state of a node, gateway or job.
type Event struct {
	Time int64  `json:"time"` // Unix milliseconds
	Kind string `json:"kind"` // EventAudit, EventNode, EventGateway or EventJob
	// Action is what happened, such as "flush_all", "user add", "node down" or "job started".
	Action string `json:"action"`
	// Target is the object of the action, such as a username, a key prefix, a node or a job.
	Target string `json:"target,omitempty"`
	// DeclaredPrefix is the longest start of Target that is the prefix of a namespace, an index, a user or a Redis
	// database. Such a prefix is configuration, so [Event.HideKeyPrefix] leaves it visible.
	DeclaredPrefix string `json:"declared_prefix,omitempty"`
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
	// StartsExport marks the first request of a backup or export, which is never omitted as a repetition.
	StartsExport bool `json:"-"`
}

// The actions of bulk reads.
const (
	ActionExportKeys = "export keys" // For a backup or an export
	ActionListKeys   = "list keys"
	ActionListValues = "list keys and values"
)

// IsBulkRead reports whether e describes a request that reads many keys.
func (e *Event) IsBulkRead() bool {
	return e.Action == ActionExportKeys || e.Action == ActionListKeys || e.Action == ActionListValues
}

// ActionDeletePrefix is the action of a prefix delete.
const ActionDeletePrefix = "delete prefix"

// HasKeyPrefix reports whether the target is a key prefix that the client has chosen. It can be a whole key.
func (e *Event) HasKeyPrefix() bool {
	return (e.IsBulkRead() || e.Action == ActionDeletePrefix) && e.Target != AllKeys
}

// HideKeyPrefix prepares an event for a reader who may not read its keys. It cuts a key prefix down to
// DeclaredPrefix. After a delete, it keeps at least the part up to the first colon, which tells what is gone.
func (e *Event) HideKeyPrefix() {
	if !e.HasKeyPrefix() {
		return
	}
	visible := e.DeclaredPrefix
	firstPart := e.Target[:strings.IndexByte(e.Target, ':')+1]
	if e.Action == ActionDeletePrefix && e.Outcome == OutcomeOK && len(firstPart) > len(visible) {
		visible = firstPart
	}
	if visible != e.Target {
		e.Target = visible + "…"
		e.Error, _, _ = strings.Cut(e.Error, `"`) // An error quotes a prefix
	}
}

// AllKeys is the target of an event that applies to the empty prefix.
const AllKeys = "(empty prefix)"

// NewListEvent describes a key listing or query. It omits the conditions, which may hold private data.
func NewListEvent(prefix []byte, withValues bool) Event {
	e := Event{Action: ActionListKeys, Target: cmp.Or(string(prefix), AllKeys)}
	if withValues {
		e.Action = ActionListValues
	}
	return e
}

// The kinds of events.
const (
	EventAudit   = "audit"
	EventNode    = "node"
	EventGateway = "gateway"
	EventJob     = "job"
)

// The outcomes of an audited request.
const (
	OutcomeOK       = "ok"
	OutcomeDenied   = "denied"   // Not authenticated, not permitted or disabled
	OutcomeRejected = "rejected" // Invalid, or in conflict with the state of the cluster
	OutcomeFailed   = "failed"
	OutcomeInDoubt  = "in doubt"
)
