package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
)

func (o *outside) repairCommand() *cobra.Command {
	bucket, wait := -1, true
	cmd := o.askingFor(0, &cobra.Command{
		Use:   "repair",
		Short: "Run anti-entropy repair now",
		Long: "Run anti-entropy repair now: compare the replicas of every bucket and repair\n" +
			"the differences. Nodes do this continuously in the background; this command\n" +
			"skips the usual pauses. The job throttle applies to both. You can send the\n" +
			"command to any node, and the repair continues if you interrupt the command.\n\n" +
			"Repair compares Merkle trees, so it finds every write that a replica missed. It\n" +
			"does not reread the disk: corruption is detected when a record is read.\n\n" +
			"Exit codes:\n" +
			"  0  all replicas are identical, or were repaired while receiving writes\n" +
			"  3  too many repairs are already running\n" +
			"  5  some replicas could not be compared or repaired; the output explains why",
		Example: "  unkai repair\n  unkai repair --bucket 17 --json",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, address string, asJSON bool, _ []string) error {
		var wish api.RepairRequest
		if bucket >= 0 {
			wish.Bucket = &bucket
		}
		if !wait {
			r, err := beginRepair(ctx, address, wish)
			switch {
			case err != nil:
				return err
			case asJSON:
				return o.printJSON(r)
			}
			return o.print("repair %s started\n", r.ID)
		}
		return o.repair(ctx, address, wish, asJSON)
	})
	cmd.Flags().BoolVar(&wait, "wait", wait, "follow the repair until it ends; --wait=false only starts it")
	cmd.Flags().IntVar(&bucket, "bucket", bucket, "repair only this bucket (see 'unkai locate')")
	cmd.Flags().Lookup("bucket").DefValue = "0" // keeps the sentinel -1 out of the help
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if cmd.Flags().Changed("bucket") && bucket < 0 {
			return usageError{fmt.Errorf("bucket: must be 0 or greater, not %d", bucket)}
		}
		return run(cmd, args)
	}
	return cmd
}

// errUnequal is the end of a repair after which not all replicas are equal.
var errUnequal = errors.New("their replicas may differ")

// silentFor is for how long a node that is there may give no account of a repair
// with which all others are done.
const silentFor = 10 * time.Second

func beginRepair(ctx context.Context, address string, wish api.RepairRequest) (*api.RepairRun, error) {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	r := &api.RepairRun{}
	if _, err := post(ctx, address, "/v1/repair", wish, r); err != nil {
		return nil, err
	}
	return r, nil
}

func (o *outside) repair(ctx context.Context, address string, wish api.RepairRequest, asJSON bool) error {
	r, err := o.awaitRepair(ctx, address, wish)
	if err != nil {
		return err
	}
	if asJSON {
		err = o.printJSON(r)
	} else {
		err = o.print("%s", describeRepair(r))
	}
	if left := r.Buckets - r.Equal; err == nil && left > 0 {
		err = fmt.Errorf("%d of %d buckets could not be verified: %w", left, r.Buckets, errUnequal)
	}
	return err
}

func (o *outside) awaitRepair(ctx context.Context, address string, wish api.RepairRequest) (*api.RepairRun, error) {
	ctx, left, release := o.watching(ctx)
	defer release()
	doors := o.doors(ctx, address)
	r, err := beginRepair(ctx, address, wish)
	if err != nil {
		return nil, err
	}
	var quiet time.Time // since when only silent nodes are waited for
	for {
		if r.Running || quiet.IsZero() {
			quiet = time.Now()
		}
		if !r.Running && (!mayAnswer(r) || time.Since(quiet) >= silentFor) {
			o.redraw("")
			return r, nil
		}
		o.redraw(repairProgress(r))
		select {
		case <-ctx.Done():
			return nil, left("repair %s continues in the background; 'unkai repair%s' starts a new one, which will have less to do", r.ID, elsewhere(address))
		case <-time.After(awaitEvery):
		}
		var next api.RepairRun
		err := doors.ask(ctx, "/v1/repair?id="+r.ID, &next)
		switch {
		case err == nil:
			r = &next
		case doors.silent():
			return nil, fmt.Errorf("wait for repair %s: %w", r.ID, err)
		}
	}
}

// mayAnswer reports whether a node that gives no account may do so another time.
func mayAnswer(r *api.RepairRun) bool {
	for _, s := range r.Unresponsive {
		if s.Alive {
			return true
		}
	}
	return false
}

// repairProgress is a bar and figures, in one line.
func repairProgress(r *api.RepairRun) string {
	line := fmt.Sprintf("%s  %d of %d buckets, %d records copied", bar(r.Progress), r.Compared, r.Buckets, r.RecordsSent)
	if r.SecondsLeft > 0 && r.Compared < r.Buckets {
		line += ", " + span(r.SecondsLeft) + " left"
	}
	return line
}

// describeRepair is the account of a repair for people.
func describeRepair(r *api.RepairRun) string {
	var b strings.Builder
	fmt.Fprintf(&b, "%d of %d buckets are identical on all replicas", r.Equal, r.Buckets)
	if r.Differed == 0 {
		b.WriteString("; none differed\n")
	} else {
		fmt.Fprintf(&b, "; %d differed\n", r.Differed)
		fmt.Fprintf(&b, "repaired: %d records copied, %d keys resolved by consensus, %s transferred\n", r.RecordsSent, r.Rounds, amount(r.Bytes))
	}
	if r.Busy > 0 {
		fmt.Fprintf(&b, "%d of them received writes throughout; their differences were repaired\n", r.Busy)
	}
	if r.Failed > 0 {
		fmt.Fprintf(&b, "FAILED: a replica could not store a record %d times; see its log\n", r.Failed)
	}
	for _, u := range r.Unrepaired {
		some := strings.Trim(fmt.Sprint(u.Examples), "[]")
		if u.Buckets > len(u.Examples) {
			some += " …"
		}
		fmt.Fprintf(&b, "NOT VERIFIED: %d buckets (%s): %s\n", u.Buckets, some, u.Reason)
	}
	for _, s := range r.Unresponsive {
		fmt.Fprintf(&b, "node %s did not report: %s\n", s.Node, s.Reason)
	}
	return b.String()
}
