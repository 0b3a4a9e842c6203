package api

import (
	"fmt"
	"slices"
	"strconv"
)

// Finding is one thing that is wrong, or that an operator should know. Decisions use Code, Severity, Subject, Peer and
// CausedBy. The other fields are text for operators. See docs/decisions/health.md.
type Finding struct {
	// Code is a released name. Package health/finding declares the codes.
	Code     string   `json:"code"`
	Severity Severity `json:"severity"`
	Subject  Subject  `json:"subject,omitzero"`
	// Peer is the running node that cannot be reached, if the finding concerns a link.
	Peer string `json:"peer,omitempty"`
	// CausedBy is the code of the root cause, if the finding is the consequence of another one.
	CausedBy string `json:"caused_by,omitempty"`
	// Process is the text of Subject.
	Process string `json:"process"`
	// Fact must not quote a key, because users who may not read keys can read the status.
	Fact string `json:"fact"`
	// Brief means that Fact adds little to Code. A detailed finding with the same code and subject replaces this one.
	Brief  bool   `json:"brief,omitempty"`
	Remedy string `json:"remedy"`

	// Effect is set if the finding changes how a running node counts in the quorums, or if heartbeats spread it.
	Effect Effect `json:"-"`
	// Task is a stable name for what such a node cannot do, or for the cause of its slowness.
	Task string `json:"-"`
	// Key is the key that the finding concerns, if any. Only [Impairment] shows it.
	Key string `json:"-"`
}

// Severity is the urgency of a [Finding]. A cluster is healthy while no finding is critical or degraded.
type Severity string

// The severities, from most to least urgent.
const (
	// SeverityCritical means that clients get errors, or that data is in danger.
	SeverityCritical Severity = "critical"
	// SeverityDegraded means that the cluster serves, but needs an operator's attention.
	SeverityDegraded Severity = "degraded"
	// SeverityWarning marks a risk that does not affect the cluster yet.
	SeverityWarning Severity = "warning"
	// SeverityInfo marks work in progress, or a fault that the cluster has already repaired.
	SeverityInfo Severity = "info"
)

// IsProblem reports whether a finding of this severity makes a cluster unhealthy. An unknown severity does.
func (s Severity) IsProblem() bool { return s != SeverityWarning && s != SeverityInfo }

// Rank is lower for a more urgent severity. An unknown severity ranks as critical.
func (s Severity) Rank() int {
	return max(0, slices.Index([]Severity{SeverityCritical, SeverityDegraded, SeverityWarning, SeverityInfo}, s))
}

// Subject is what a [Finding] concerns.
type Subject struct {
	Kind SubjectKind `json:"kind"`
	// ID is a node's ID, a gateway's host and address, or a namespace's prefix. It survives a restart.
	ID string `json:"id,omitempty"`
	// Name is a node's address or a gateway's host, if it is known. It does not identify the subject.
	Name string `json:"name,omitempty"`
}

// SubjectKind is the type of a [Subject].
type SubjectKind string

// The kinds of subjects.
const (
	SubjectCluster   SubjectKind = "cluster"
	SubjectNode      SubjectKind = "node"
	SubjectGateway   SubjectKind = "gateway"
	SubjectNamespace SubjectKind = "namespace"
)

// WholeCluster is the subject of a finding that concerns no single process or namespace.
var WholeCluster = Subject{Kind: SubjectCluster}

// NodeSubject returns the subject of a node's findings.
func NodeSubject(id string) Subject { return Subject{Kind: SubjectNode, ID: id} }

// GatewaySubject returns the subject of a gateway's findings.
func GatewaySubject(host, listen string) Subject {
	return Subject{Kind: SubjectGateway, ID: fmt.Sprintf("%s (%s)", host, listen), Name: host}
}

// NamespaceSubject returns the subject of a namespace's findings.
func NamespaceSubject(prefix string) Subject { return Subject{Kind: SubjectNamespace, ID: prefix} }

// Equals reports whether both are the same subject.
func (s Subject) Equals(other Subject) bool { return s.Kind == other.Kind && s.ID == other.ID }

func (s Subject) String() string {
	switch {
	case s.Kind == SubjectNamespace:
		return "namespace " + strconv.Quote(s.ID)
	case s.ID == "":
		return string(s.Kind)
	}
	return string(s.Kind) + " " + s.ID
}

// WithSubject returns the finding with another subject.
func (f Finding) WithSubject(s Subject) Finding {
	f.Subject, f.Process = s, s.String()
	return f
}

// WithRemedy replaces the usual remedy by a more specific one.
func (f Finding) WithRemedy(remedy string) Finding {
	f.Remedy = remedy
	return f
}

// AsBrief returns the finding with Brief set.
func (f Finding) AsBrief() Finding {
	f.Brief = true
	return f
}

// Text returns the fact and the remedy.
func (f Finding) Text() string {
	if f.Remedy == "" {
		return f.Fact
	}
	return f.Fact + "; " + f.Remedy
}

// Describe returns the subject, the fact and the remedy.
func (f Finding) Describe() string {
	if f.Process == "" || f.Process == WholeCluster.String() {
		return f.Text()
	}
	return f.Process + ": " + f.Text()
}
