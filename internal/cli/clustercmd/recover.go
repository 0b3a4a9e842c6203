package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/wait"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/health/verdict"
)

const (
	recoveryPollInterval = 200 * time.Millisecond
	// recoveryDownLimit is how long the node may be unreachable before the command stops waiting and fails.
	// Short interruptions are normal, because the node closes its ports twice during a recovery.
	recoveryDownLimit = 30 * time.Second
	// recoveryNoteInterval is the time between progress lines without a terminal.
	recoveryNoteInterval = 10 * time.Second
)

func newRecoverCommand(app *command.App) *cobra.Command {
	var req api.RecoveryRequest
	var dryRun, acknowledge, cancel bool
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "recover",
		Short: "Return the surviving nodes to service after a disaster",
		Long: "Return the surviving nodes to service after a loss of replicas or managers that\n" +
			"the cluster cannot repair automatically. Every member must be running, even\n" +
			"with a damaged store, or be named with --lost. The command checks from this\n" +
			"machine that the named nodes are not running.\n\n" +
			"The command shows a plan and asks for confirmation. The survivors then stop\n" +
			"serving, merge their data, and fence the lost nodes. Each bucket is exact,\n" +
			"suspect (it may lack acknowledged writes) or lost (it restarts empty). A\n" +
			"recovery continues if you interrupt the command; repeat it to wait again.\n\n" +
			"Exit codes:\n" +
			"  0  the cluster serves, and has lost no more than the plan showed\n" +
			"  1  the recovery has not finished, or it found more damage than the plan showed\n" +
			"  3  nothing has changed: a member neither responds nor is named, a named node\n" +
			"     is running, or a survivor lacks disk space",
		Example: "  unkai recover --lost db2,db3 --dry-run\n" +
			"  unkai recover --lost db2,db3\n\n" +
			"  # Accept what is left of damaged stores\n" +
			"  unkai recover\n\n" +
			"  # Give a copy of a cluster its own identity\n" +
			"  unkai recover --new-identity",
		Args: cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		switch {
		case acknowledge && (len(req.Lost) > 0 || req.NewIdentity || dryRun):
			return command.UsageErrorf("--acknowledge cannot be combined with --lost, --new-identity or --dry-run")
		case cancel && (len(req.Lost) > 0 || req.NewIdentity || dryRun || acknowledge):
			return command.UsageErrorf(
				"--cancel cannot be combined with --lost, --new-identity, --dry-run or --acknowledge")
		case cancel:
			return cancelRecovery(ctx, app, opts)
		case acknowledge:
			return acknowledgeLoss(ctx, app, opts)
		case opts.JSON && !opts.Yes && !dryRun:
			return command.ErrJSONNeedsYes
		}
		return runRecover(ctx, app, opts, req, dryRun)
	})
	f := cmd.Flags()
	f.StringSliceVar(&req.Lost, "lost", nil, "nodes that will never return, by ID, host name or peer address")
	f.BoolVar(&req.NewIdentity, "new-identity", false, "give this copy of a cluster its own ID")
	f.BoolVar(&dryRun, "dry-run", false, "show the plan and change nothing")
	f.BoolVar(&acknowledge, "acknowledge", false, "clear the reports of lost data")
	f.BoolVar(&cancel, "cancel", false, "cancel a recovery that has not begun to merge")
	f.BoolVar(&req.Force, "force", false, "ignore a process at a lost node's address")
	command.MarkCommandLineOnly(f, "force")
	return cmd
}

func cancelRecovery(ctx context.Context, app *command.App, opts *command.Options) error {
	_, body, err := adminclient.CancelRecovery.Post(ctx, opts.Client, struct{}{})
	if err != nil {
		return err
	}
	return opts.PrintResponse(app, body, "cancelled the recovery; run 'unkai status' for the next step\n")
}

// acknowledgeLoss clears the reports of lost data. It asks for confirmation if no backup was merged.
func acknowledgeLoss(ctx context.Context, app *command.App, opts *command.Options) error {
	s, _, err := opts.Client.Status(ctx)
	if err != nil {
		return err
	}
	if s.DataLoss != nil && !s.DataLoss.BackupMerged {
		app.PrintNote("no backup was merged, and the next 'unkai backup' will drop the keys that the cluster lacks. " +
			"To restore them first, run 'unkai restore BACKUP --merge'")
		if opts.JSON && !opts.Yes {
			return command.ErrJSONNeedsYes
		}
		if !opts.Yes {
			if err := app.Confirm("Accept the loss?"); err != nil {
				return err
			}
		}
	}
	loss, body, err := adminclient.AcknowledgeLoss.Post(ctx, opts.Client, struct{}{})
	if err != nil {
		return err
	}
	text := fmt.Sprintf("acknowledged %d suspect and %d lost buckets", len(loss.Suspect), len(loss.Lost))
	if len(loss.Hints) > 0 {
		text += ", and the lost hints of " + humanize.Plural(len(loss.Hints), "node")
	}
	return opts.PrintResponse(app, body, text+"\n")
}

func runRecover(
	ctx context.Context, app *command.App, opts *command.Options, req api.RecoveryRequest, dryRun bool,
) error {
	plan, body, err := adminclient.PlanRecovery.Post(ctx, opts.Client, req)
	if err != nil {
		return err
	}
	if addr := command.FindRunningNode(ctx, plan.Nodes, lostNodeTimeout); addr != "" {
		return command.ConflictErrorf(
			"the node at %s appears to be running, although the survivors cannot reach it\n%s",
			humanize.Printable(addr), api.RunningNodeAdvice)
	}
	isFinal := dryRun || !plan.Needed
	if isFinal || !opts.JSON {
		err := opts.PrintResponse(app, body, render.RecoveryPlan(&plan, time.Now()))
		if err != nil || isFinal {
			return err
		}
	}
	if !opts.Yes && !plan.Resumes {
		if err := app.Confirm("Recover the cluster? You cannot undo this."); err != nil {
			return err
		}
	}
	result, _, err := adminclient.StartRecovery.Post(ctx, opts.Client, req)
	if err != nil {
		return err
	}
	if req.NewIdentity {
		opts.Client.Cluster = nil // The node returns with another cluster ID
	}
	if err := awaitRecovery(ctx, app, opts, &result); err != nil {
		return err
	}
	text := "\nrecovered\n" + render.BucketCounts(&result)
	if len(result.Suspect)+len(result.Lost) > 0 {
		text += render.NextStep(command.CheckNextStep(ctx, opts, verdict.AdviseAfterLoss(&result.DataLoss)))
	}
	err = app.PrintResult(opts.JSON, result, text)
	isAsPlanned := isSubset(result.Lost, plan.Lost) && isSubset(result.Suspect, slices.Concat(plan.Suspect, plan.Lost))
	if err == nil && !isAsPlanned {
		err = errors.New("the cluster serves, but the stores had more damage than the plan showed")
	}
	return err
}

func isSubset(part, all []int) bool {
	all = slices.Sorted(slices.Values(all))
	return !slices.ContainsFunc(part, func(b int) bool {
		_, found := slices.BinarySearch(all, b)
		return !found
	})
}

// awaitRecovery waits until all keys are available, and then sets the actual buckets in plan.
func awaitRecovery(ctx context.Context, app *command.App, opts *command.Options, plan *api.RecoveryPlan) error {
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	defer app.ShowProgress("")
	respondedAt, notedAt := time.Now(), time.Now()
	lastAdvice := ""
	for wait.Sleep(ctx, recoveryPollInterval) == nil {
		s, _, err := opts.Client.Status(ctx)
		if err != nil && time.Since(respondedAt) > recoveryDownLimit {
			return fmt.Errorf("the recovery has not finished; it resumes when all survivors run: %w", err)
		} else if err != nil {
			continue
		}
		// Recoveries are numbered. The status has the numbers of a cancelled one and of the last finished one.
		if s.CancelledRecovery >= plan.Number {
			return errors.New("the recovery was cancelled")
		}
		if s.Ready && s.Recoveries >= plan.Number {
			probe, _ := opts.Client.CheckReady(ctx) // After an error, the status is not OK
			// A node that has found another cluster through --join may report that it is not ready.
			isServing := probe.Status == http.StatusOK || len(s.ForeignAddresses) > 0
			if s.FaultTolerance.Unavailable == 0 && isServing {
				plan.SetResult(&s)
				return nil
			}
			s.State = "waiting for the other survivors to serve"
		}
		respondedAt = time.Now()
		app.ShowProgress(s.State)
		if time.Since(notedAt) < recoveryNoteInterval {
			continue
		}
		notedAt = time.Now()
		if !app.Terminal {
			app.PrintErr("%s\n", s.State)
		}
		if advice := render.NextStep(command.CheckNextStep(ctx, opts, s.NextStep)); advice != lastAdvice && !s.Ready {
			lastAdvice = advice
			app.ShowProgress("")
			app.PrintErr("%s", advice)
		}
	}
	return interrupted("stopped waiting; the recovery continues, and 'unkai status' shows its progress")
}

// lostNodeTimeout is how long 'unkai recover' waits for a connection to a node before it gives the node up.
const lostNodeTimeout = 3 * time.Second
