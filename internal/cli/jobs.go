package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/render"
	"unkai/internal/clients/adminclient"
)

// A job migrates buckets (hash partitions of the keys) between nodes, for example to add or remove a node. One
// job runs at a time. It runs in the cluster, so it continues if the command that waits for it is interrupted.

func newJobsCommand(app *app) *cobra.Command {
	wait, verbose := false, false
	cmd := newAdminCommand(app, 0 /* timeout */, &cobra.Command{
		Use:   "jobs",
		Short: "Show the running job and recent jobs",
		Long: "Show the running job and recent jobs. For the running job, this shows its\n" +
			"progress, what it is waiting for, and the time left at the rate of the last 30\n" +
			"seconds. --verbose adds what was planned for each finished job.\n\n" +
			"With --wait, the command follows the running job until it ends. The exit code\n" +
			"is 1 if the job was cancelled.",
		Example: "  unkai jobs\n  unkai jobs --wait\n  unkai jobs --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *clientOptions, _ []string) error {
		j, body, err := opts.client.Jobs(ctx)
		switch {
		case err != nil:
			return err
		case wait && j.Running != nil:
			done, err := waitForJob(ctx, app, opts.client, j.Running.ID)
			if err != nil {
				return err
			}
			return printEndedJob(app, &done, opts.json)
		case opts.json:
			return app.printf("%s", body)
		}
		var names render.Names
		if j.Running != nil {
			names = fetchNames(ctx, opts.client)
		}
		return app.printf("%s", render.JobList(&j, names, verbose))
	})
	addVerboseFlag(cmd, &verbose)
	cmd.Flags().BoolVar(&wait, "wait", false, "follow the running job until it ends")
	return cmd
}

// printEndedJob prints a job's summary, and returns an error unless the job completed.
func printEndedJob(app *app, j *api.Job, asJSON bool) error {
	err := app.printResult(asJSON, j, render.EndedJob(j))
	if err == nil && j.State != api.JobDone {
		err = fmt.Errorf("job %d was %s", j.ID, j.State)
	}
	return err
}

// waitForJob shows a job's progress until it ends. It fails over to other nodes.
func waitForJob(ctx context.Context, app *app, client adminclient.Client, id int) (api.Job, error) {
	ctx, interrupted, release := app.withSignals(ctx)
	defer release()
	cluster := adminclient.NewFailover(ctx, client)
	names := render.NamesOf(cluster.Nodes)
	var ended *api.Job
	err := cluster.Poll(ctx, func(c adminclient.Client) (bool, error) {
		jobs, _, err := c.Jobs(ctx)
		if err != nil {
			return false, err
		}
		if i := slices.IndexFunc(jobs.Ended, func(j api.Job) bool { return j.ID == id }); i >= 0 {
			ended = &jobs.Ended[i]
			return true, nil
		}
		if j := jobs.Running; j != nil && j.ID == id {
			app.showProgress(strings.Split(strings.TrimSuffix(render.RunningJob(j, names), "\n"), "\n")...)
			return false, nil
		}
		hasLeftHistory := len(jobs.Ended) > 0 && jobs.Ended[0].ID > id
		return hasLeftHistory, nil
	})
	switch {
	case ended != nil:
		app.showProgress("")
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
