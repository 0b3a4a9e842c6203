package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/node"
)

func (o *outside) jobsCommand() *cobra.Command {
	wait, verbose := false, false
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "jobs",
		Short: "Show the running job and recent jobs",
		Long: "Show the running job and recent jobs. For the running job, this shows its\n" +
			"progress, what it is waiting for, and the time left at the rate of the last 30\n" +
			"seconds. --verbose adds what was planned for each finished job.\n\n" +
			"With --wait, the command follows the running job until it ends. The exit code\n" +
			"is 1 if the job was cancelled.",
		Example: "  unkai jobs\n  unkai jobs --wait\n  unkai jobs --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, address string, asJSON bool, _ []string) error {
		var j api.JobList
		body, err := o.within(ctx, address, "/v1/jobs", &j)
		switch {
		case err != nil:
			return err
		case wait && j.Running != nil:
			done, err := o.await(ctx, address, j.Running.ID)
			if err != nil {
				return err
			}
			return o.account(&done, asJSON)
		case asJSON:
			return o.print("%s", body)
		}
		var called names
		if j.Running != nil {
			called = o.names(ctx, address)
		}
		return o.print("%s", describeJobs(&j, called, verbose))
	})
	askDetails(cmd, &verbose)
	cmd.Flags().BoolVar(&wait, "wait", false, "follow the running job until it ends")
	return cmd
}

// describeJobs writes jobs for people.
func describeJobs(j *api.JobList, called names, verbose bool) string {
	var b strings.Builder
	if j.Throttle > 0 {
		fmt.Fprintf(&b, "throttle: %s/s per node\n", amount(j.Throttle))
	}
	if j.Running == nil {
		b.WriteString("no job is running\n")
	} else {
		b.WriteString(describeRunning(j.Running, called))
	}
	if j.Indexing {
		b.WriteString("an index is being built; run 'unkai index list' to see its progress\n")
	}
	if len(j.Ended) == 0 {
		return b.String()
	}
	fmt.Fprintf(&b, "\n%s", listEnded(j.Ended, called, verbose))
	return b.String()
}

// listEnded has the jobs that have ended, the latest first.
func listEnded(all []api.Job, called names, verbose bool) string {
	t := newTable()
	if verbose {
		t.row("JOB", "CHANGE", "STARTED", "TOOK", "PLANNED", "MOVED", "OUTCOME")
	} else {
		t.row("JOB", "START (UTC)", "TOOK", "MOVED", "CHANGE")
	}
	wide := [3]int{len("JOB"), len("TOOK"), len("MOVED")}
	for i := range all {
		for c, cell := range []string{strconv.Itoa(all[i].ID), span(lasted(&all[i])), amount(all[i].Migrated.Bytes)} {
			wide[c] = max(wide[c], len(cell))
		}
	}
	left := columns - len("  START (UTC)      ") - wide[0] - wide[1] - wide[2]
	for _, j := range slices.Backward(all) {
		number, began := strconv.Itoa(j.ID), time.UnixMilli(j.StartedAt).UTC()
		if verbose {
			t.row(number, about(&j), began.Format(time.RFC3339), took(&j), planned(&j), moved(j.Migrated), outcome(&j))
			continue
		}
		first := []any{number, began.Format("01-02 15:04"), span(lasted(&j)), amount(j.Migrated.Bytes)}
		for line := range strings.SplitSeq(foldTo(called.in(about(&j))+": "+outcome(&j), "  ", left), "\n") {
			t.row(append(first, line)...)
			first = []any{"", "", "", ""}
		}
	}
	return t.String()
}

// outcome is how a job has ended.
func outcome(j *api.Job) string {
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

// about says what a job is about.
func about(j *api.Job) string {
	return title(j.Kind, newNames(j.Nodes, j.Peers).all(j.Nodes), j.Weight, j.Zone, j.Replicas)
}

// fewer reports whether all that a job does is to have buckets do with fewer replicas.
func fewer(j *api.Job) bool { return j.Planned.Replicas == 0 && j.Planned.Buckets > 0 }

func moved(a api.MigrationSize) string {
	if a.Replicas == 0 && a.Buckets > 0 {
		return several(a.Buckets, "bucket") + ", no new replica"
	}
	return fmt.Sprintf("%s, %s", several(a.Replicas, "replica"), amount(a.Bytes))
}

// planned is what a job was thought to move, and for how long.
func planned(j *api.Job) string {
	if j.ExpectedSeconds == 0 {
		return moved(j.Planned)
	}
	return moved(j.Planned) + ", about " + span(j.ExpectedSeconds)
}

// lasted is for how many seconds a job that has ended went on, without its pauses.
func lasted(j *api.Job) float64 { return max(0, float64(j.EndedAt-j.StartedAt)/1000-j.PausedSeconds) }

// took is for how long a job that has ended went on, beside its pauses.
func took(j *api.Job) string {
	s := span(lasted(j))
	if j.PausedSeconds > 0 {
		s += " and " + span(j.PausedSeconds) + " paused"
	}
	return s
}

// afterCancel is what can be done next.
const afterCancel = "Buckets that already moved stay on their new nodes. Run 'unkai rebalance' to\n" +
	"even out the data, or 'unkai detach' to remove a node that received buckets. A\n" +
	"node that received none waits for 'unkai attach'.\n"

// afterMissed is what happens next, when the cluster itself has cancelled a job.
const afterMissed = "The cluster cancelled this automatic job because a node was unreachable:\n" +
	"  %s\n" +
	"Buckets that already moved stay on their new nodes. The node receives the rest\n" +
	"of its buckets when it returns. If it will not return, run 'unkai detach'.\n"

// afterReturn is what happens next, when the cluster has cancelled a job since the node
// whose place others were taking was back.
const afterReturn = "The cluster cancelled this automatic job because a node is up again:\n" +
	"  %s\n" +
	"The node stays in the cluster. Buckets that already moved return to it\n" +
	"automatically.\n"

func describeRunning(j *api.Job, called names) string {
	if called == nil {
		called = newNames(j.Nodes, j.Peers)
	}
	var b strings.Builder
	fmt.Fprintf(&b, "job %d, %s: %s\n  %s\n", j.ID, j.State, about(j), progress(j))
	for _, w := range j.WaitReasons {
		fmt.Fprintf(&b, "  waiting for %s\n", w)
	}
	for _, s := range j.Throttled {
		fmt.Fprintf(&b, "  slowed: %s\n", slowed(&s))
	}
	return fold(called.in(b.String()), "    ")
}

// slowed says how fast a node may bring something, and why not faster.
func slowed(s *api.ThrottledNode) string {
	why := "probing for the highest rate that does not raise client latency"
	switch {
	case s.SlowDisk:
		why = "a receiving node has a slow disk"
	case s.LatencyRatio > 1:
		why = fmt.Sprintf("client latency is %.1f times its level before the job", s.LatencyRatio)
	}
	return fmt.Sprintf("node %s is limited to %s/s: %s", s.Node, amount(s.Rate), why)
}

// describeEnded is the account of a job.
func describeEnded(j *api.Job) string {
	text := fold(fmt.Sprintf("job %d is %s after %s: planned %s, moved %s\n", j.ID, j.State, took(j), planned(j), moved(j.Migrated)), "  ")
	switch {
	case len(j.UnresponsiveNodes) > 0:
		text += fmt.Sprintf(afterMissed, strings.Join(j.UnresponsiveNodes, ", "))
	case j.ReturnedNode != "":
		text += fmt.Sprintf(afterReturn, j.ReturnedNode)
	case j.State == api.JobCancelled:
		text += afterCancel
	}
	return text
}

// account tells how a job that was waited for has ended.
func (o *outside) account(j *api.Job, asJSON bool) (err error) {
	if asJSON {
		err = o.printJSON(j)
	} else {
		err = o.print("%s", describeEnded(j))
	}
	if err == nil && j.State != api.JobDone {
		err = fmt.Errorf("job %d was %s", j.ID, j.State)
	}
	return err
}

// bar shows how much of something is done, from 0 to 1.
func bar(done float64) string {
	const width = 30
	full := min(int(done*width), width)
	return fmt.Sprintf("[%s%s] %3.0f %%", strings.Repeat("█", full), strings.Repeat("░", width-full), 100*done)
}

// progress is a bar and figures, in one line.
func progress(j *api.Job) string {
	line := fmt.Sprintf("%s  %d of %s, %s", bar(j.Progress), j.Migrated.Replicas, several(j.Planned.Replicas, "replica"), amount(j.Migrated.Bytes))
	if fewer(j) {
		line = fmt.Sprintf("%s  %d of %s reduced to fewer replicas", bar(j.Progress), j.Migrated.Buckets, several(j.Planned.Buckets, "bucket"))
	}
	if j.Rate >= 1 {
		line += ", " + amount(int64(j.Rate)) + "/s"
	}
	if j.SecondsLeft > 0 {
		line += ", " + span(j.SecondsLeft) + " left"
	}
	if j.ExpectedSeconds > 0 {
		line += fmt.Sprintf(" (planned: about %s in total)", span(j.ExpectedSeconds))
	}
	return line
}

const (
	// awaitEvery is how often a job is looked at.
	awaitEvery = 300 * time.Millisecond
	// awaitSilent is for how long nobody may answer.
	awaitSilent = time.Minute
)

// await waits until a job has ended and shows how far it is. The node that was
// asked may go away meanwhile: then the others are.
func (o *outside) await(ctx context.Context, address string, id int) (api.Job, error) {
	ctx, left, release := o.watching(ctx)
	defer release()
	doors := o.doors(ctx, address)
	for {
		var jobs api.JobList
		err := doors.ask(ctx, "/v1/jobs", &jobs)
		if err != nil && doors.silent() {
			return api.Job{}, fmt.Errorf("wait for job %d: %w", id, err)
		}
		for _, j := range jobs.Ended {
			if j.ID == id {
				o.redraw("")
				return j, nil
			}
		}
		if j := jobs.Running; j != nil && j.ID == id {
			o.redraw(strings.Split(strings.TrimSuffix(describeRunning(j, doors.called), "\n"), "\n")...)
		} else if err == nil && len(jobs.Ended) > 0 && jobs.Ended[0].ID > id {
			return api.Job{}, fmt.Errorf("job %d has ended, but its outcome is no longer in the job history", id)
		}
		select {
		case <-ctx.Done():
			at := elsewhere(address)
			return api.Job{}, left("job %d continues in the background\n"+
				"follow it with 'unkai jobs --wait%s'\n"+
				"stop it with 'unkai job pause %d%s' or 'unkai job cancel %d%s'", id, at, id, at, id, at)
		case <-time.After(awaitEvery):
		}
	}
}

// doors are the addresses for administration of a cluster's nodes: when the one that
// was asked goes away, the next is.
type doors struct {
	o   *outside
	all []string
	// called are their nodes.
	called names
	at     int
	heard  time.Time
}

func (o *outside) doors(ctx context.Context, address string) *doors {
	d := &doors{o: o, all: []string{address}, heard: time.Now()}
	var all api.NodeList
	if _, err := o.within(ctx, address, "/v1/nodes", &all); err == nil {
		d.called = namesOf(all.Nodes)
		d.all = topDoors(address, all.Nodes)
	}
	return d
}

func (d *doors) ask(ctx context.Context, path string, v any) error {
	return d.try(func(address string) error {
		_, err := d.o.within(ctx, address, path, v)
		return err
	})
}

// try asks one, and the next time another if that has failed.
func (d *doors) try(ask func(address string) error) error {
	err := ask(d.all[d.at])
	if err == nil {
		d.heard = time.Now()
	} else {
		d.at = (d.at + 1) % len(d.all)
	}
	return err
}

// silent reports whether nobody has answered for too long.
func (d *doors) silent() bool { return time.Since(d.heard) > awaitSilent }

func (o *outside) within(ctx context.Context, address, path string, v any) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, statusTimeout)
	defer cancel()
	return page(ctx, address, path, v)
}

func (o *outside) placementCommand() *cobra.Command {
	p := &cobra.Command{
		Use:     "placement",
		Short:   "Simulate data placement without a cluster",
		Long:    "Simulate how buckets are placed on nodes. No cluster is needed.",
		Example: "  unkai placement simulate --nodes 6 --zones 3 --add 1",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	p.AddCommand(o.simulateCommand(node.DefaultConfig()))
	return p
}
