package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/wait"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

// A job runs in the cluster, so it continues if the command that waits for it is interrupted.

func newJobsCommand(app *command.App) *cobra.Command {
	follow, verbose := false, false
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "jobs",
		Short: "Show the running job and recent jobs",
		Long: "Show the running job and recent jobs. For the running job, this shows its\n" +
			"progress, what it is waiting for, and the time left at the rate of the last 30\n" +
			"seconds. --verbose adds what was planned for each finished job.\n\n" +
			"With --wait, the command follows the running job until it ends. If a new node\n" +
			"is about to be attached automatically, it waits for that job. The exit code is 1\n" +
			"if the job was cancelled, or cannot start.",
		Example: "  unkai jobs\n  unkai jobs --wait\n  unkai jobs --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		j, body, err := adminclient.Jobs.Get(ctx, opts.Client)
		if err == nil && follow && j.Running == nil {
			if err := waitForAttach(ctx, app, opts.Client); err != nil {
				return err
			}
			j, body, err = adminclient.Jobs.Get(ctx, opts.Client)
		}
		switch {
		case err != nil:
			return err
		case follow && j.Running != nil:
			done, err := waitForJob(ctx, app, opts.Client, j.Running.ID)
			if err != nil {
				return err
			}
			return printEndedJob(app, &done, opts.JSON)
		case opts.JSON:
			return app.Printf("%s", body)
		}
		var names render.Names
		if j.Running != nil {
			names = fetchNames(ctx, opts.Client)
		}
		return app.Printf("%s", render.JobList(&j, names, verbose))
	})
	command.AddVerboseFlag(cmd, &verbose)
	cmd.Flags().BoolVar(&follow, "wait", false, "follow the running job until it ends")
	return cmd
}

// waitForAttach returns once a job runs, or no node waits to be attached automatically.
func waitForAttach(ctx context.Context, app *command.App, client adminclient.Client) error {
	// A "recognised" node has joined, but has no buckets yet. A Manual one waits for an operator instead.
	isWaiting := func(n api.Node) bool { return n.Alive && n.State == "recognised" && !n.Manual }
	for isFirst := true; ; isFirst = false {
		list, _, err := client.Nodes(ctx)
		if err != nil {
			return err
		}
		at := slices.IndexFunc(list.Nodes, isWaiting)
		if list.Job != nil || at < 0 {
			return nil
		}
		n, names := &list.Nodes[at], render.NamesOf(list.Nodes)
		switch {
		case n.Forecast != nil && n.Forecast.BlockedReason != "":
			return errors.New(names.ReplaceIDs(humanize.Printable("node " + n.ID + " " + n.Forecast.Describe())))
		case list.FaultTolerance.Managers.Spare < 0:
			const text = "node %s cannot be attached, because the managers have no majority; run 'unkai status'"
			return fmt.Errorf(text, names.Lookup(n.ID))
		case isFirst:
			app.PrintErr("waiting until node %s is attached automatically\n", names.Lookup(n.ID))
		}
		if err := wait.Sleep(ctx, command.RetryInterval); err != nil {
			return err
		}
	}
}

// printEndedJob prints a job's summary, and returns an error unless the job completed.
func printEndedJob(app *command.App, j *api.Job, asJSON bool) error {
	err := app.PrintResult(asJSON, j, render.EndedJob(j))
	if err == nil && j.State != api.JobDone {
		err = fmt.Errorf("job %d was %s", j.ID, j.State)
	}
	return err
}

// waitForJob shows a job's progress until it ends. It fails over to other nodes.
func waitForJob(ctx context.Context, app *command.App, client adminclient.Client, id int) (api.Job, error) {
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	cluster := adminclient.NewFailover(ctx, client)
	names := render.NamesOf(cluster.Nodes)
	var ended *api.Job
	err := cluster.Poll(ctx, func(c adminclient.Client) (bool, error) {
		jobs, _, err := adminclient.Jobs.Get(ctx, c)
		if err != nil {
			return false, err
		}
		if i := slices.IndexFunc(jobs.Ended, func(j api.Job) bool { return j.ID == id }); i >= 0 {
			ended = &jobs.Ended[i]
			return true, nil
		}
		if j := jobs.Running; j != nil && j.ID == id {
			app.ShowProgress(strings.Split(strings.TrimSuffix(render.RunningJob(j, names), "\n"), "\n")...)
			return false, nil
		}
		// The history holds only recent jobs, oldest first. If all are newer, this job ended before them.
		hasLeftHistory := len(jobs.Ended) > 0 && jobs.Ended[0].ID > id
		return hasLeftHistory, nil
	})
	switch {
	case ended != nil:
		app.ShowProgress("")
		return *ended, nil
	case ctx.Err() != nil:
		at := client.HTTPFlag()
		return api.Job{}, interrupted("job %d continues in the background\n"+
			"follow it with 'unkai jobs --wait%s'\n"+
			"stop it with 'unkai job pause %d%s' or 'unkai job cancel %d%s'", id, at, id, at, id, at)
	case err != nil:
		return api.Job{}, fmt.Errorf("wait for job %d: %w", id, err)
	}
	return api.Job{}, fmt.Errorf("job %d has ended, but its outcome is no longer in the job history", id)
}
