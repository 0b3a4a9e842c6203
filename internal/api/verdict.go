package api

import (
	"strings"
	"time"
)

// Verdict is the health of a cluster, as one process sees it. Package health/verdict computes it.
type Verdict struct {
	Healthy bool   `json:"healthy"`
	Health  Health `json:"health,omitempty"`
	// Headline describes the root cause. For a healthy cluster, it gives the size and the fault tolerance.
	Headline string `json:"headline,omitempty"`
	// Cause is the code of the findings that Headline describes. It is empty for a healthy cluster.
	Cause    string    `json:"cause,omitempty"`
	NextStep *NextStep `json:"next_step,omitempty"`
	// Consequences has a phrase for each code of the problems that have a cause, unless Headline mentions it.
	Consequences []string `json:"consequences,omitempty"`
	// Availability describes the keys of an unhealthy cluster, unless Headline does.
	Availability string `json:"availability,omitempty"`
	// Summary has one line for a healthy cluster. Otherwise it has a line for each problem, and ends with the
	// availability of the keys.
	Summary []string `json:"summary"`
	// Findings lists the causes first. It has a limited number of subjects for each code.
	Findings []Finding `json:"findings"`
}

// Health is a [Verdict] in one word.
type Health string

// The values of Health, from best to worst.
const (
	HealthHealthy  Health = "healthy"
	HealthDegraded Health = "degraded"
	HealthCritical Health = "critical"
	// HealthUnavailable means that some keys have no quorum.
	HealthUnavailable Health = "unavailable"
)

// NextStep is the most urgent thing for an operator to do.
type NextStep struct {
	Text string `json:"text"`
	// Action and Fallback are the two parts of Text, if the step has an alternative. Command then belongs to Fallback.
	Action   string `json:"action,omitempty"`
	Fallback string `json:"fallback,omitempty"`
	// Command is empty if the step needs none.
	Command string `json:"command,omitempty"`
	// GivesUp lists the nodes that Command treats as permanently lost.
	GivesUp []RecoveryNode `json:"gives_up,omitempty"`
}

// RecoveryAdvice is the part of a Status that guides an operator after a failure. A node sets it even
// while it does not serve.
type RecoveryAdvice struct {
	// ReplacedStores lists the directories on this node that hold the files of replaced stores. A node keeps them
	// when it starts again with an empty store.
	ReplacedStores []string `json:"kept_stores,omitempty"`
	// CancelledRecovery is the number of a recovery that was cancelled since the last finished one.
	CancelledRecovery int `json:"cancelled_recovery,omitempty"`
}

// The commands that follow a loss of data.
const (
	MergeBackupCommand = "unkai restore BACKUP --merge"
	AcknowledgeCommand = "unkai recover --acknowledge"
)

// RecoverCommand returns the command that recovers a cluster without the lost nodes.
func RecoverCommand(lost []string) string {
	if len(lost) == 0 {
		return "unkai recover"
	}
	return "unkai recover --lost " + strings.Join(lost, ",")
}

// Confirmation is the query of /v1/status?confirm. The node then collects the findings of all nodes, and calls a
// restart safe only if each of them agrees.
type Confirmation struct {
	// Probe makes every node check its start, and every node and gateway try new connections.
	Probe bool
	// Node, unless it is empty, restricts FaultTolerance.RestartSafe to the node with that name, address or ID. It
	// implies Probe.
	Node string
}

// ConfirmTimeout exceeds the time that a node takes for a [Confirmation] with Probe.
const ConfirmTimeout = 20 * time.Second
