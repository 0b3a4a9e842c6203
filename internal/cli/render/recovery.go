package render

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// RecoveryPlan formats the plan that an operator confirms. 'unkai recover' prints it before it merges the
// surviving nodes' stores. The notes name the consequences that apply to this plan.
func RecoveryPlan(p *api.RecoveryPlan, now time.Time) string {
	if !p.Needed {
		return "nothing to recover: all members respond, and none reports damage\n" + BucketCounts(p)
	}
	t := NewTable("NODE", "PEER", "DATA", "LAST CONTACT")
	var notes strings.Builder
	addNote := func(applies bool, text string) {
		if applies {
			notes.WriteString(Wrap("- "+humanize.Printable(text), "  ") + "\n")
		}
	}
	hasLostNodes := slices.ContainsFunc(p.Nodes, func(n api.RecoveryNode) bool {
		return n.Condition == api.ConditionLost
	})
	mayBeStale := hasLostNodes && len(p.Suspect) > 0
	for _, n := range p.Nodes {
		condition, contact := n.Condition, ""
		if condition == "intact" && mayBeStale {
			condition = "may be stale"
		}
		if n.LastContact != 0 {
			contact = Duration(max(1, now.Sub(time.UnixMilli(n.LastContact)).Seconds())) + " ago"
		}
		t.AddRow(n.Node, OrDash(humanize.Printable(n.Peer)), condition, OrDash(contact))
		addNote(n.Reason != "", fmt.Sprintf("Node %s: %s.", n.Node, n.Reason))
	}
	addNote(p.Resumes, "This recovery has already started.")
	addNote(mayBeStale, "Writes that the lost nodes acknowledged after their last contact with a survivor are lost.")
	addNote(true, "All nodes stop serving while they read and merge their stores.")
	addNote(len(p.Suspect) > 0,
		"In suspect buckets, keys may be missing or have older values, and deleted keys may return.")
	addNote(hasLostNodes || len(p.Suspect) > 0,
		"Changes that no survivor has seen are undone, so a revoked user may return.")
	addNote(hasLostNodes && !p.FinishesUpgrade, "A lost node exits when it reaches a survivor. Lost nodes that reach only each other can still serve clients, "+
		"so disable their services or keep them off the network.")
	addNote(p.FinishesUpgrade,
		"The cluster has the feature level of an old release, and the survivors raise it. "+
			"You then cannot roll back to that release, and its gateways cannot connect.")
	addNote(p.FinishesUpgrade && hasLostNodes,
		"A lost node of that release may not exit when it returns, and can still serve clients. "+
			"Disable the services of all lost nodes, or keep them off the network.")
	return fmt.Sprintf("%s\n%s\n%s", t, BucketCounts(p), notes.String())
}

// BucketCounts formats how many buckets are exact, suspect and lost. A suspect bucket may lack
// acknowledged writes, and a lost one restarts empty.
func BucketCounts(p *api.RecoveryPlan) string {
	return fmt.Sprintf("buckets: %d exact, %d suspect, %d lost\n", p.Exact, len(p.Suspect), len(p.Lost))
}
