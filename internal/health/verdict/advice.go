package verdict

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// This file selects the next step after nodes have failed or lost data. A recovery can lose data, so the
// advice is to start the missing nodes first.

// NewRecoverStep advises a recovery without the nodes that are down and those that are already given up.
func NewRecoverStep(down, givenUp []string) *api.NextStep {
	command := api.RecoverCommand(slices.Concat(slices.Sorted(slices.Values(down)), givenUp))
	if len(down) == 0 {
		const text = "keep every store; put each damaged node's original files back and restart it; " +
			"if they are gone, recover the remaining data"
		return &api.NextStep{Text: text, Command: command}
	}
	return newGiveUpStep(down, "recover the survivors", command)
}

// newGiveUpStep advises to start the nodes that are down, or else to give them up with a command.
func newGiveUpStep(down []string, action, command string) *api.NextStep {
	fallback := fmt.Sprintf("if %s permanently lost, %s", choosePronoun(down), action)
	step := newStep(adviseStart(down), fallback, command)
	for _, id := range slices.Sorted(slices.Values(down)) {
		step.GivesUp = append(step.GivesUp, api.RecoveryNode{Node: id, Condition: api.ConditionLost})
	}
	return step
}

// adviseStart covers a crash and a network partition, which look the same to the other nodes.
func adviseStart(down []string) string {
	return fmt.Sprintf("start %s, or check the network if %s running", humanize.ShortList(down), choosePronoun(down))
}

func choosePronoun(nodes []string) string {
	if len(nodes) > 1 {
		return "they are"
	}
	return "it is"
}

// Situation is what decides the next step outside a recovery.
type Situation struct {
	// FaultTolerance should count the nodes that are starting as up.
	*api.FaultTolerance
	DataLoss *api.DataLoss
	HasJob   bool
	// Job is the zero value unless a job runs and the reporting node serves.
	Job api.Job
	// Names holds the names of the nodes by their IDs. Steps list nodes in that order, as the headline does.
	Names     map[string]string
	Forecasts []api.Forecast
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
// the order of urgency. Package node/status fills in the Situation.
//
// DownNodes omits damaged nodes, because they run.
func (s *Situation) ChooseNextStep() *api.NextStep {
	down := s.DownNodes()
	slices.SortStableFunc(down, func(a, b string) int { return strings.Compare(s.Names[a], s.Names[b]) })
	switch {
	case len(s.ImpairedNodes(api.EffectDown)) > 0:
		return &api.NextStep{Text: "fix the cause on each node that is NOT SERVING; it then serves again automatically"}
	case s.Unavailable > 0 || s.Managers.Spare < 0:
		// Some buckets lack a quorum, or too few managers are up to change the topology. HandoffPending lists
		// the unreachable nodes whose buckets have already moved to others.
		return NewRecoverStep(down, s.HandoffPending)
	case len(s.Damaged) > 0:
		return &api.NextStep{
			Text: "wait for the damaged node to copy its data from the other replicas; if this persists, see docs/RECOVERY.md",
		}
	case len(down) > 0:
		return s.chooseReplacement(down)
	case len(s.Corrupt) > 0:
		return &api.NextStep{
			Text: "wait for the records to be restored from other replicas; if this persists, see docs/RECOVERY.md#records-are-corrupt",
		}
	case s.DataLoss != nil:
		return AdviseAfterLoss(s.DataLoss)
	case s.UnderReplicated == nil:
		return s.chooseGrowth()
	case s.UnderReplicated.Command != "":
		return &api.NextStep{Text: "re-create the lost replicas", Command: s.UnderReplicated.Command}
	}
	isBlocked := func(f api.Forecast) bool { return f.BlockedReason != "" }
	if i := slices.IndexFunc(s.Forecasts, isBlocked); i >= 0 && !s.HasJob {
		f := &s.Forecasts[i]
		if f.Node == s.Self && len(s.ReplacedStores) > 0 {
			return &api.NextStep{
				Text: "move " + strings.Join(s.ReplacedStores, " and ") +
					" to another disk, so that this node has space for its replicas",
			}
		}
		const text = "node %s cannot receive its replicas: %s; fix that cause; " +
			"'unkai status' at that node lists any old files that use its disk space"
		return &api.NextStep{Text: fmt.Sprintf(text, f.Node, f.BlockedReason)}
	}
	return &api.NextStep{Text: s.UnderReplicated.Remedy}
}

// chooseReplacement handles nodes that are down while all buckets are available.
func (s *Situation) chooseReplacement(down []string) *api.NextStep {
	lostDisk := s.adviseOnLostDisk(down)
	scheduled := s.findScheduledReplacement(down[0])
	switch {
	// Advise cancelling only a job that cannot finish until a node returns. Any other job may be re-replicating the
	// data of a node that is down.
	case s.Job.WaitsForDownNode && s.Job.State != api.JobCancelling:
		return newGiveUpStep(down, "cancel the job that waits", "unkai job cancel")
	case s.Job.State == api.JobPaused:
		return newStep(adviseStart(down), "otherwise resume the paused job", "unkai job resume")
	case s.Job.Blocked:
		return newStep(adviseStart(down), "otherwise see what the running job waits for", "unkai jobs")
	case s.HasJob:
		return newStep(adviseStart(down), "otherwise wait for the running job to end", "")
	case lostDisk != nil:
		return lostDisk
	case scheduled != nil:
		return &api.NextStep{Text: adviseStart(down[:1]) + "; otherwise it " + scheduled.Describe()}
	case len(s.Unattached) > 0:
		return newGiveUpStep(s.Unattached[:1], "remove it", "unkai detach "+s.Unattached[0])
	case len(s.Spare) > 0:
		return newGiveUpStep(down[:1], "replace it", "unkai replace "+down[0]+" "+s.Spare[0])
	case s.LacksNodes:
		return newGiveUpStep(down[:1], "start an empty node with --join to replace it", "")
	}
	command := "unkai detach " + strings.Join(slices.Sorted(slices.Values(down)), " ")
	return newGiveUpStep(down, "re-replicate the data on the other nodes", command)
}

// adviseOnLostDisk returns nil unless an empty node runs at the address of an attached node that is down. In that case,
// either the disk has been replaced, or the node has started with the wrong data directory.
func (s *Situation) adviseOnLostDisk(down []string) *api.NextStep {
	for _, old := range down {
		address := s.Names[old]
		empty := slices.IndexFunc(s.Spare, func(id string) bool { return s.Names[id] == address })
		if address == "" || empty < 0 || slices.Contains(s.Unattached, old) {
			continue
		}
		action := "the node at " + address + " is empty; restart it with its old data directory if you still have that"
		if scheduled := s.findScheduledReplacement(old); scheduled != nil {
			action += "; otherwise the old node " + scheduled.Describe()
		}
		command := "unkai replace " + old + " " + s.Spare[empty] + " --disk-lost"
		step := newStep(action, "if its disk is lost, copy the data from the other nodes", command)
		step.GivesUp = []api.RecoveryNode{{Node: old, Condition: api.ConditionLost}}
		return step
	}
	return nil
}

// findScheduledReplacement returns the forecast for a node that will be replaced automatically, or nil.
func (s *Situation) findScheduledReplacement(node string) *api.Forecast {
	for _, f := range s.Forecasts {
		if f.Node == node && f.Action == "replace" && f.BlockedReason == "" {
			return &f
		}
	}
	return nil
}

// chooseGrowth advises to add nodes to a cluster that a recovery has left smaller than its replication factor.
func (s *Situation) chooseGrowth() *api.NextStep {
	switch {
	case !s.HasShrunk || !s.LacksNodes || s.HasJob:
		return nil
	case len(s.Spare) > 0:
		return &api.NextStep{
			Text:    "attach the empty nodes, unless that happens automatically",
			Command: "unkai attach " + strings.Join(s.Spare, " "),
		}
	}
	return &api.NextStep{
		Text: "start an empty node with --join, because there are fewer nodes than the replication factor",
	}
}

// AdviseAfterLoss returns what an operator does about a loss of data.
func AdviseAfterLoss(l *api.DataLoss) *api.NextStep {
	if l.BackupMerged {
		return &api.NextStep{
			Text:    "check the keys that 'unkai keys --suspect' lists, and then accept the loss",
			Command: api.AcknowledgeCommand,
		}
	}
	return &api.NextStep{
		Text:    "if you have no backup, run '" + api.AcknowledgeCommand + "'; otherwise merge the newest one, which also returns the keys that were deleted between the backup and the recovery",
		Command: api.MergeBackupCommand,
	}
}
