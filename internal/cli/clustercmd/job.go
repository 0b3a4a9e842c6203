package clustercmd

import (
	"context"
	"fmt"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

// This file controls the running job. change.go starts jobs, and jobs.go lists them.

func newJobCommand(app *command.App) *cobra.Command {
	job := command.NewGroup(&cobra.Command{
		Use:   "job",
		Short: "Pause, resume, cancel or throttle the running job",
		Long: "Pause, resume, cancel or throttle the running job. You can send these commands\n" +
			"to any node.\n\n" +
			"Pass the job ID from 'unkai jobs' to avoid acting on another job that started\n" +
			"automatically. Without an ID, the command shows the running job and, on a\n" +
			"terminal, asks for confirmation unless you pass --yes.",
		Example: "  unkai job pause\n  unkai job throttle 20MiB\n  unkai job cancel 7",
	})
	for _, c := range []struct{ use, short, long, example string }{
		{"pause [ID]", "Pause the running job",
			"Stop copying data until the job is resumed. Buckets that are migrating stay in\n" +
				"that state: writes to them still go to both the old and the new replicas.", "  unkai job pause"},
		{"resume [ID]", "Resume a paused job", "Resume a paused job.", "  unkai job resume"},
		{"cancel [ID]", "Cancel the running job",
			"Cancel the running job. Buckets that have not finished migrating stay on their\n" +
				"old replicas. Buckets that have finished stay on their new replicas, and nodes\n" +
				"that received any stay attached.\n\n" +
				"Afterwards, run 'unkai rebalance' to even out the data, or 'unkai detach' to\n" +
				"remove such a node.", "  unkai job cancel\n  unkai job cancel 7"},
	} {
		subcommand := &cobra.Command{
			Use:     c.use,
			Short:   c.short,
			Long:    c.long,
			Example: c.example,
			Args:    cobra.MaximumNArgs(1),
		}
		job.AddCommand(command.NewAdmin(app, subcommand,
			func(ctx context.Context, opts *command.Options, args []string) error {
				action := api.JobAction{Action: strings.Fields(c.use)[0]}
				var err error
				if len(args) == 0 {
					action.JobID, err = selectRunningJob(ctx, app, opts, action.Action)
				} else {
					action.JobID, err = parseJobID(args[0])
				}
				if err != nil {
					return err
				}
				return sendJobAction(ctx, app, opts, action)
			}))
	}
	job.AddCommand(command.NewAdmin(app, &cobra.Command{
		Use: "throttle RATE", Short: "Limit how fast each node copies data",
		Long: "Limit each node to copying RATE bytes per second, such as 20MiB. 0 removes the\n" +
			"limit. The limit takes effect immediately and also applies to later jobs.",
		Example: "  unkai job throttle 20MiB\n  unkai job throttle 0", Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		action := api.JobAction{Action: "throttle"}
		if err := (*command.ByteSize)(&action.Throttle).Set(args[0]); err != nil {
			return command.UsageError(err)
		}
		return sendJobAction(ctx, app, opts, action)
	}))
	list := newJobsCommand(app)
	list.Use = "list"
	list.Aliases = []string{"ls"}
	list.Long = "The same as 'unkai jobs'."
	list.Example = "  unkai job list"
	job.AddCommand(list)
	return job
}

func parseJobID(text string) (int, error) {
	id, err := strconv.Atoi(text)
	if err != nil || id < 1 {
		return 0, command.UsageErrorf("invalid job ID %q: must be a number from 'unkai jobs'", text)
	}
	return id, nil
}

// selectRunningJob returns the ID of the running job. On a terminal it first asks the operator to
// confirm the action.
func selectRunningJob(ctx context.Context, app *command.App, opts *command.Options, verb string) (int, error) {
	all, _, err := adminclient.Jobs.Get(ctx, opts.Client)
	if err != nil {
		return 0, err
	}
	j := all.Running
	switch {
	case j == nil:
		return 0, command.ConflictErrorf("no job is running")
	case opts.JSON:
		return j.ID, nil
	}
	by := ""
	if j.Auto {
		by = ", which started automatically"
	}
	what := fmt.Sprintf("%s job %d, %s%s", verb, j.ID, render.JobTitle(j), by)
	if !app.Terminal || opts.Yes {
		return j.ID, app.Printf("%s\n", what)
	}
	return j.ID, app.Confirm(strings.ToUpper(what[:1]) + what[1:] + "?")
}

func sendJobAction(ctx context.Context, app *command.App, opts *command.Options, action api.JobAction) error {
	j, body, err := adminclient.ControlJob.Post(ctx, opts.Client, action)
	if err != nil {
		return err
	}
	j.Ended = nil // Omit the job history from the text
	before, next := "", ""
	switch {
	case action.Action == "cancel":
		next = render.AfterCancel
	case action.Action == "throttle" && j.Throttle == 0: // JobList shows the throttle only if one is set
		before = "throttle: none\n"
	}
	return opts.PrintResponse(app, body, before+render.JobList(&j, nil /* names */, false /* verbose */)+next)
}
