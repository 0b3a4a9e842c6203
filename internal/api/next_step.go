package api

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/base/humanize"
)

// This file selects the one action that 'unkai status' recommends after a failure. A recovery can lose data, so the
// advice is to start the missing nodes first.

// RecoveryAdvice is the part of a Status that guides an operator after a failure. A node sets it even
// while it does not serve.
type RecoveryAdvice struct {
	NextStep *NextStep `json:"next_step,omitempty"`
	// ReplacedStores lists the directories on this node that hold the files of replaced stores. A node keeps them
	// when it starts again with an empty store.
	ReplacedStores []string `json:"kept_stores,omitempty"`
	// CancelledRecovery is the number of a recovery that was cancelled since the last finished one.
	CancelledRecovery int `json:"cancelled_recovery,omitempty"`
}

// NextStep is the most urgent thing for an operator to do.
type NextStep struct {
	Text string `json:"text"`
	// Command is empty if the step needs none. Text gives the condition for running it.
	Command string `json:"command,omitempty"`
	// GivesUp lists the nodes that Command treats as permanently lost.
	GivesUp []RecoveryNode `json:"gives_up,omitempty"`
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

// NewRecoverStep advises a recovery without the nodes that are down and those that are already given up.
func NewRecoverStep(down, givenUp []string) *NextStep {
	command := RecoverCommand(slices.Concat(down, givenUp))
	if len(down) == 0 {
		const text = "keep every store; put each damaged node's original files back and restart it; " +
			"if they are gone, recover the remaining data"
		return &NextStep{Text: text, Command: command}
	}
	return newGiveUpStep(down, "recover the survivors", command)
}

// newGiveUpStep advises to start the nodes that are down, or else to give them up with a command.
func newGiveUpStep(down []string, action, command string) *NextStep {
	subject := "it is"
	if len(down) > 1 {
		subject = "they are"
	}
	step := &NextStep{
		Text:    fmt.Sprintf("start %s; if %s permanently lost, %s", humanize.ShortList(down), subject, action),
		Command: command,
	}
	for _, id := range down {
		step.GivesUp = append(step.GivesUp, RecoveryNode{Node: id, Condition: ConditionLost})
	}
	return step
}

// Situation is what decides the next step outside a recovery.
type Situation struct {
	// FaultTolerance should count the nodes that are starting as up.
	*FaultTolerance
	DataLoss  *DataLoss
	HasJob    bool
	Forecasts []Forecast
	// Self is the reporting node, and ReplacedStores lists its replaced stores.
	Self           string
	ReplacedStores []string
	// Spare lists the running nodes that have no buckets.
	Spare []string
	// Unattached lists the nodes without buckets that are down.
	Unattached []string
	// LacksNodes means that fewer attached nodes are running than the replication factor needs.
	LacksNodes bool
	// HasShrunk means that the cluster was recovered and has lost members.
	HasShrunk bool
}

// ChooseNextStep returns the step for the most urgent problem, or nil if no case applies. The cases are in
// the order of urgency. Package node/status fills in the Situation. After nil, that package checks for
// lesser problems, such as lost hints and slow nodes.
//
// DownNodes omits damaged nodes, because they run.
func (s *Situation) ChooseNextStep() *NextStep {
	down := s.DownNodes()
	switch {
	case len(s.ImpairedNodes(EffectDown)) > 0:
		return &NextStep{Text: "fix the cause on each node that is NOT SERVING; it then serves again automatically"}
	case s.Unavailable > 0 || s.Managers.Spare < 0:
		// Some buckets lack a quorum, or too few managers are up to change the topology. HandoffPending lists
		// the unreachable nodes whose buckets have already moved to others.
		return NewRecoverStep(down, s.HandoffPending)
	case len(s.Damaged) > 0:
		return &NextStep{
			Text: "wait for the damaged node to copy its data from the other replicas; if this persists, see docs/RECOVERY.md",
		}
	case len(down) > 0:
		return s.chooseReplacement(down)
	case len(s.Corrupt) > 0:
		return &NextStep{
			Text: "wait for the records to be restored from other replicas; if this persists, see docs/RECOVERY.md#records-are-corrupt",
		}
	case s.DataLoss != nil:
		return s.DataLoss.NextStep()
	case s.UnderReplicated == nil:
		return s.chooseGrowth()
	case strings.HasPrefix(s.UnderReplicated.Remedy, "unkai "): // The remedy is a command
		return &NextStep{Text: "re-create the lost replicas", Command: s.UnderReplicated.Remedy}
	}
	if i := slices.IndexFunc(s.Forecasts, func(f Forecast) bool { return f.BlockedReason != "" }); i >= 0 && !s.HasJob {
		f := &s.Forecasts[i]
		if f.Node == s.Self && len(s.ReplacedStores) > 0 {
			return &NextStep{
				Text: "move " + strings.Join(s.ReplacedStores, " and ") + " to another disk, so that this node has space for its replicas",
			}
		}
		const text = "node %s cannot receive its replicas: %s; fix that cause; " +
			"'unkai status' at that node lists any old files that use its disk space"
		return &NextStep{Text: fmt.Sprintf(text, f.Node, f.BlockedReason)}
	}
	return &NextStep{Text: s.UnderReplicated.Remedy}
}

// chooseReplacement handles nodes that are down while all buckets are available.
func (s *Situation) chooseReplacement(down []string) *NextStep {
	scheduled := slices.IndexFunc(s.Forecasts, func(f Forecast) bool {
		return f.Node == down[0] && f.Action == "replace" && f.BlockedReason == ""
	})
	switch {
	case s.HasJob:
		return &NextStep{
			Text: "wait for the running job; if it waits for a node that is permanently lost, run 'unkai job cancel'",
		}
	case scheduled >= 0:
		return &NextStep{Text: fmt.Sprintf("start %s; otherwise it %s", down[0], s.Forecasts[scheduled].Describe())}
	case len(s.Unattached) > 0:
		return newGiveUpStep(s.Unattached[:1], "remove it", "unkai detach "+s.Unattached[0])
	case len(s.Spare) > 0:
		return newGiveUpStep(down[:1], "replace it", "unkai replace "+down[0]+" "+s.Spare[0])
	case s.LacksNodes:
		return newGiveUpStep(down[:1], "start an empty node with --join to replace it", "")
	}
	return newGiveUpStep(down, "re-replicate the data on the other nodes", "unkai detach "+strings.Join(down, " "))
}

// chooseGrowth advises to add nodes to a cluster that a recovery has left smaller than its replication factor.
func (s *Situation) chooseGrowth() *NextStep {
	switch {
	case !s.HasShrunk || !s.LacksNodes || s.HasJob:
		return nil
	case len(s.Spare) > 0:
		return &NextStep{
			Text:    "attach the empty nodes, unless that happens automatically",
			Command: "unkai attach " + strings.Join(s.Spare, " "),
		}
	}
	return &NextStep{Text: "start an empty node with --join, because there are fewer nodes than the replication factor"}
}

// NextStep returns what an operator does about the loss.
func (l *DataLoss) NextStep() *NextStep {
	if l.BackupMerged {
		return &NextStep{
			Text:    "check the keys that 'unkai keys --suspect' lists, and then accept the loss",
			Command: AcknowledgeCommand,
		}
	}
	return &NextStep{
		Text:    "if you have no backup, run '" + AcknowledgeCommand + "'; otherwise merge the newest one, which also returns the keys that were deleted between the backup and the recovery",
		Command: MergeBackupCommand,
	}
}
