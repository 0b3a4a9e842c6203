package render

import (
	"fmt"
	"strings"

	"unkai/internal/api"
)

// RecoveryPlan formats the plan that an operator confirms.
func RecoveryPlan(p *api.RecoveryPlan) string {
	if !p.Needed {
		return "nothing to recover: all members respond, and none reports damage\n" + RecoveryResult(p)
	}
	t := NewTable()
	t.AddRow("NODE", "PEER", "DATA")
	var notes strings.Builder
	addNote := func(applies bool, text string) {
		if applies {
			notes.WriteString(Wrap("- "+Printable(text), "  ") + "\n")
		}
	}
	hasLostNodes := false
	for _, n := range p.Nodes {
		t.AddRow(n.Node, OrDash(Printable(n.Peer)), n.Condition)
		addNote(n.Reason != "", fmt.Sprintf("Node %s: %s.", n.Node, n.Reason))
		hasLostNodes = hasLostNodes || n.Condition == api.ConditionLost
	}
	addNote(p.Resumes, "This recovery has already started.")
	addNote(true, "All nodes stop serving while they read and merge their stores.")
	addNote(len(p.Suspect) > 0, "In suspect buckets, keys may be missing or have older values, and deleted keys may return.")
	addNote(hasLostNodes || len(p.Suspect) > 0, "Changes that no survivor has seen are undone, so a revoked user may return.")
	addNote(hasLostNodes, "A lost node exits when it reaches a survivor. Lost nodes that reach only each other can still serve clients, "+
		"so disable their services or keep them off the network.")
	addNote(p.FinishesUpgrade, "The recovery finishes the upgrade. Nodes and gateways of earlier releases cannot connect afterwards.")
	return fmt.Sprintf("%s\n%s\n%s", t, formatBucketCounts(p), notes.String())
}

// RecoveryResult formats the state of the buckets and the operator's next steps.
func RecoveryResult(p *api.RecoveryPlan) string {
	text := formatBucketCounts(p)
	if len(p.Suspect) > 0 {
		text += "to list the suspect keys:    unkai keys --suspect\n"
	}
	if len(p.Lost) > 0 {
		text += "to fill the lost buckets:    unkai restore DIR --lost-buckets\n"
	}
	if len(p.Suspect)+len(p.Lost) > 0 {
		text += "to list the buckets:         unkai recover --dry-run --json\n" +
			"to clear the list when done: unkai recover --acknowledge\n"
	}
	return text
}

func formatBucketCounts(p *api.RecoveryPlan) string {
	return fmt.Sprintf("buckets: %d exact, %d suspect, %d lost\n", p.Exact, len(p.Suspect), len(p.Lost))
}
