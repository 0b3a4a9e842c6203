package render

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// JobList formats the throttle, the running job and the job history. The throttle limits the bytes that each node
// copies per second.
func JobList(j *api.JobList, names Names, verbose bool) string {
	var b strings.Builder
	if j.Throttle > 0 {
		fmt.Fprintf(&b, "throttle: %s/s per node\n", humanize.Bytes(j.Throttle))
	}
	if j.Running == nil {
		b.WriteString("no job is running\n")
	} else {
		b.WriteString(RunningJob(j.Running, names))
	}
	if j.Indexing {
		b.WriteString("an index is being built; run 'unkai index list' to see its progress\n")
	}
	if len(j.Ended) == 0 {
		return b.String()
	}
	fmt.Fprintf(&b, "\n%s", formatEndedJobs(j.Ended, names, verbose))
	return b.String()
}

func formatEndedJobs(all []api.Job, names Names, verbose bool) string {
	t := NewTable()
	if verbose {
		t.AddRow("JOB", "CHANGE", "STARTED", "TOOK", "PLANNED", "MOVED", "OUTCOME")
	} else {
		t.AddRow("JOB", "START (UTC)", "TOOK", "MOVED", "CHANGE")
	}
	// The last column gets the width that the others leave, and wraps into further rows.
	widths := [3]int{len("JOB"), len("TOOK"), len("MOVED")}
	for i := range all {
		cells := []string{
			strconv.Itoa(all[i].ID), Duration(activeSeconds(&all[i])), humanize.Bytes(all[i].Migrated.Bytes),
		}
		for c, cell := range cells {
			widths[c] = max(widths[c], len(cell))
		}
	}
	changeWidth := Columns - len("  START (UTC)      ") - widths[0] - widths[1] - widths[2]
	for _, j := range slices.Backward(all) {
		number, start := strconv.Itoa(j.ID), time.UnixMilli(j.StartedAt).UTC()
		if verbose {
			t.AddRow(number, JobTitle(&j), start.Format(time.RFC3339),
				formatElapsed(&j), formatPlanned(&j), formatMigrationSize(j.Migrated), formatOutcome(&j))
			continue
		}
		first := []any{
			number, start.Format("01-02 15:04"), Duration(activeSeconds(&j)), humanize.Bytes(j.Migrated.Bytes),
		}
		summary := names.ReplaceIDs(JobTitle(&j)) + ": " + formatOutcome(&j)
		for line := range strings.SplitSeq(WrapTo(summary, "  ", changeWidth), "\n") {
			t.AddRow(append(first, line)...)
			first = []any{"", "", "", ""}
		}
	}
	return t.String()
}

func formatOutcome(j *api.Job) string {
	switch {
	case len(j.UnresponsiveNodes) > 0:
		return j.State + " automatically: " + strings.Join(j.UnresponsiveNodes, ", ") + " unreachable"
	case j.ReturnedNode != "":
		return j.State + " automatically: " + j.ReturnedNode + " is up again"
	case j.Auto:
		return j.State + " (automatic)"
	}
	return j.State
}

// JobTitle describes the change that a job makes.
func JobTitle(j *api.Job) string {
	hosts := newHostNames(j.Nodes, j.Peers, j.Names).LookupAll(j.Nodes)
	return formatChangeTitle(j.Kind, hosts, j.Weight, j.Zone, j.Replicas)
}

// isReplicaReduction reports whether a job only removes replicas.
func isReplicaReduction(j *api.Job) bool { return j.Planned.Replicas == 0 && j.Planned.Buckets > 0 }

func formatMigrationSize(a api.MigrationSize) string {
	if a.Replicas == 0 && a.Buckets > 0 {
		return humanize.Plural(a.Buckets, "bucket") + ", no new replica"
	}
	return fmt.Sprintf("%s, %s", humanize.Plural(a.Replicas, "replica"), humanize.Bytes(a.Bytes))
}

func formatPlanned(j *api.Job) string {
	if j.ExpectedSeconds == 0 {
		return formatMigrationSize(j.Planned)
	}
	return formatMigrationSize(j.Planned) + ", about " + Duration(j.ExpectedSeconds)
}

// activeSeconds returns the duration of an ended job, excluding pauses.
func activeSeconds(j *api.Job) float64 {
	return max(0, float64(j.EndedAt-j.StartedAt)/1000-j.PausedSeconds)
}

func formatElapsed(j *api.Job) string {
	s := Duration(activeSeconds(j))
	if j.PausedSeconds > 0 {
		s += " and " + Duration(j.PausedSeconds) + " paused"
	}
	return s
}

// AfterCancel tells the operator what to do after cancelling a job.
const AfterCancel = "Buckets that already moved stay on their new nodes. Run 'unkai rebalance' to\n" +
	"even out the data, or 'unkai detach' to remove a node that received buckets. A\n" +
	"node that received none waits for 'unkai attach'.\n"

// afterNodeUnreachable explains a job that the cluster cancelled because a node was down.
const afterNodeUnreachable = "The cluster cancelled this automatic job because a node was unreachable:\n" +
	"  %s\n" +
	"Buckets that already moved stay on their new nodes. The node receives the rest\n" +
	"of its buckets when it returns. If it will not return, run 'unkai detach'.\n"

// afterNodeReturned explains a job that the cluster cancelled because the node being replaced came
// back.
const afterNodeReturned = "The cluster cancelled this automatic job because a node is up again:\n" +
	"  %s\n" +
	"The node stays in the cluster. Buckets that already moved return to it\n" +
	"automatically.\n"

const afterNodeRetired = "Node %[1]s is retired. If it returns, it hands off its writes to\n" +
	"always-writable keys and leaves. Until then, tombstones of such keys are not\n" +
	"purged. If its disk is lost, run 'unkai detach %[1]s --disk-lost'.\n"

// RunningJob formats a job's progress and what delays it. If names is nil, it uses the addresses in
// the job.
func RunningJob(j *api.Job, names Names) string {
	if names == nil {
		names = newHostNames(j.Nodes, j.Peers, j.Names)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "job %d, %s: %s\n  %s\n", j.ID, j.State, JobTitle(j), JobProgress(j))
	for _, w := range j.WaitReasons {
		fmt.Fprintf(&b, "  waiting for %s\n", w)
	}
	for _, s := range j.Throttled {
		fmt.Fprintf(&b, "  slowed: %s\n", formatThrottledNode(&s))
	}
	return Wrap(names.ReplaceIDs(b.String()), "    ")
}

func formatThrottledNode(s *api.ThrottledNode) string {
	reason := "probing for the highest rate that does not raise client latency"
	switch {
	case s.SlowDisk:
		reason = "a receiving node has a slow disk"
	case s.Rebuilding:
		reason = "restoring missing replicas as fast as it can without client timeouts"
	case s.LatencyRatio > 1:
		reason = fmt.Sprintf("client latency is %.1f times its level before the job", s.LatencyRatio)
	}
	return fmt.Sprintf("node %s is limited to %s/s: %s", s.Node, humanize.Bytes(s.Rate), reason)
}

// EndedJob summarizes an ended job, with advice if it was cancelled.
func EndedJob(j *api.Job) string {
	summary := fmt.Sprintf("job %d is %s after %s: planned %s, moved %s\n",
		j.ID, j.State, formatElapsed(j), formatPlanned(j), formatMigrationSize(j.Migrated))
	text := Wrap(summary, "  ")
	switch {
	case len(j.UnresponsiveNodes) > 0:
		text += fmt.Sprintf(afterNodeUnreachable, strings.Join(j.UnresponsiveNodes, ", "))
	case j.ReturnedNode != "":
		text += fmt.Sprintf(afterNodeReturned, j.ReturnedNode)
	case j.State == api.JobCancelled:
		text += AfterCancel
	}
	for _, id := range j.RetiredNodes {
		text += fmt.Sprintf(afterNodeRetired, humanize.Printable(id))
	}
	return text
}

// JobProgress formats a job's progress in one line.
func JobProgress(j *api.Job) string {
	line := fmt.Sprintf("%s  %d of %s, %s",
		ProgressBar(j.Progress), j.Migrated.Replicas, humanize.Plural(j.Planned.Replicas, "replica"),
		humanize.Bytes(j.Migrated.Bytes))
	if isReplicaReduction(j) {
		line = fmt.Sprintf("%s  %d of %s reduced to fewer replicas",
			ProgressBar(j.Progress), j.Migrated.Buckets, humanize.Plural(j.Planned.Buckets, "bucket"))
	}
	if j.Rate >= 1 {
		line += ", " + humanize.Bytes(int64(j.Rate)) + "/s"
	}
	if j.SecondsLeft > 0 {
		line += ", " + Duration(j.SecondsLeft) + " left"
	}
	if j.ExpectedSeconds > 0 {
		line += fmt.Sprintf(" (planned: about %s in total)", Duration(j.ExpectedSeconds))
	}
	return line
}
