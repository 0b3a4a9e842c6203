package clustercmd

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/wait"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
)

func newRepairCommand(app *command.App) *cobra.Command {
	bucket, wait := 0, true
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "repair",
		Short: "Run anti-entropy repair now",
		Long: "Run anti-entropy repair now: compare the replicas of every bucket and repair\n" +
			"the differences. Nodes do this continuously in the background; this command\n" +
			"skips the usual pauses. The job throttle applies to both. You can send the\n" +
			"command to any node, and the repair continues if you interrupt the command.\n\n" +
			"Repair compares Merkle trees, so it finds every write that a replica missed. It\n" +
			"does not reread the disk: corruption is detected when a record is read. Repair\n" +
			"waits while known corrupt records are being restored.\n\n" +
			"Exit codes:\n" +
			"  0  all replicas are identical, or were repaired while receiving writes\n" +
			"  3  too many repairs are already running\n" +
			"  5  some replicas could not be compared or repaired; the output explains why",
		Example: "  unkai repair\n  unkai repair --bucket 17 --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		var req api.RepairRequest
		if opts.Sources["bucket"] != "" {
			if bucket < 0 {
				return command.UsageErrorf("bucket: must be 0 or greater, not %d", bucket)
			}
			req.Bucket = &bucket
		}
		if wait {
			return runRepair(ctx, app, opts, req)
		}
		r, _, err := adminclient.StartRepair.Post(ctx, opts.Client, req)
		if err != nil {
			return err
		}
		return app.PrintResult(opts.JSON, r, "repair "+r.ID+" started\n")
	})
	cmd.Flags().BoolVar(&wait, "wait", wait, "follow the repair until it ends; --wait=false only starts it")
	cmd.Flags().IntVar(&bucket, "bucket", bucket, "repair only this bucket (see 'unkai locate')")
	return cmd
}

// repairReportTimeout is how long to wait for a live node's report after all other nodes have finished. The
// command then prints the result without that report, so that a stalled node cannot block it.
const repairReportTimeout = 10 * time.Second

func runRepair(ctx context.Context, app *command.App, opts *command.Options, req api.RepairRequest) error {
	r, err := waitForRepair(ctx, app, opts.Client, req)
	if err != nil {
		return err
	}
	err = app.PrintResult(opts.JSON, r, formatRepair(r))
	if unverified := r.Buckets - r.Equal; err == nil && unverified > 0 {
		err = fmt.Errorf("%d of %d buckets could not be verified: %w", unverified, r.Buckets, command.ErrUnverified)
	}
	if err == nil && r.Failed > 0 {
		err = fmt.Errorf("some records could not be stored at first, so %w; run 'unkai repair' again",
			command.ErrUnverified)
	}
	return err
}

func waitForRepair(
	ctx context.Context, app *command.App, client adminclient.Client, req api.RepairRequest,
) (*api.RepairReport, error) {
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	cluster := adminclient.NewFailover(ctx, client)
	r, _, err := adminclient.StartRepair.Post(ctx, client, req)
	if err != nil {
		return nil, err
	}
	var lastRunning time.Time // When a node last reported the repair as running
	for {
		if r.Running || lastRunning.IsZero() {
			lastRunning = time.Now()
		}
		if !r.Running && (!hasPendingReports(&r) || time.Since(lastRunning) >= repairReportTimeout) {
			app.ShowProgress("")
			return &r, nil
		}
		app.ShowProgress(formatRepairProgress(&r))
		if err = wait.Sleep(ctx, adminclient.PollInterval); err == nil {
			err = cluster.Retry(ctx, func(c adminclient.Client) error {
				next, _, err := c.RepairProgress(ctx, r.ID)
				if err == nil {
					r = next
				}
				return err
			})
		}
		switch {
		case ctx.Err() != nil:
			return nil, interrupted(
				"repair %s continues in the background; 'unkai repair%s' starts a new one, which will have less to do",
				r.ID, client.HTTPFlag())
		case err != nil:
			return nil, fmt.Errorf("wait for repair %s: %w", r.ID, err)
		}
	}
}

// hasPendingReports reports whether a live node has not sent its result yet.
func hasPendingReports(r *api.RepairReport) bool {
	return slices.ContainsFunc(r.Unresponsive, func(n api.UnresponsiveNode) bool { return n.Alive })
}

func formatRepairProgress(r *api.RepairReport) string {
	line := fmt.Sprintf("%s  %d of %d buckets, %d records copied",
		render.ProgressBar(r.Progress), r.Compared, r.Buckets, r.RecordsSent)
	if r.SecondsLeft > 0 && r.Compared < r.Buckets {
		line += ", " + render.Duration(r.SecondsLeft) + " left"
	}
	return line
}

func formatRepair(r *api.RepairReport) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d of %d buckets are identical on all replicas", r.Equal, r.Buckets)
	if r.Differed == 0 {
		b.WriteString("; none differed\n")
	} else {
		fmt.Fprintf(&b, "; %d differed\n", r.Differed)
		fmt.Fprintf(&b, "repaired: %d records copied, %d keys resolved by consensus, %s transferred\n",
			r.RecordsSent, r.Rounds, humanize.Bytes(r.Bytes))
	}
	if r.Busy > 0 {
		fmt.Fprintf(&b, "%d of them received writes throughout; their differences were repaired\n", r.Busy)
	}
	if r.Failed > 0 {
		fmt.Fprintf(&b, "FAILED: a replica could not store a record %d times; see its log\n", r.Failed)
	}
	for _, u := range r.Unrepaired {
		examples := strings.Trim(fmt.Sprint(u.Examples), "[]")
		if u.Buckets > len(u.Examples) {
			examples += " …"
		}
		fmt.Fprintf(&b, "NOT VERIFIED: %d buckets (%s): %s\n", u.Buckets, examples, u.Reason)
	}
	for _, s := range r.Unresponsive {
		fmt.Fprintf(&b, "node %s did not report: %s\n", s.Node, s.Reason)
	}
	return b.String()
}
