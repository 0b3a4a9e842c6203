package cli

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
)

func (o *outside) slowCommand() *cobra.Command {
	var above time.Duration
	cmd := o.asking(&cobra.Command{
		Use:   "slow",
		Short: "List recent slow and failed operations",
		Long: "List the recent slow and failed operations of all nodes, newest first, with a\n" +
			"breakdown of their latency:\n\n" +
			"  queue     waiting for earlier operations on the same key\n" +
			"  store     reading the key from the coordinator's store, or writing and\n" +
			"            syncing it if the coordinator is the only replica\n" +
			"  replicas  waiting for a quorum of replicas, including their fsyncs\n\n" +
			"--above sets the threshold for recording an operation, on all nodes. A node\n" +
			"resets the threshold to 100ms when it restarts.",
		Example: "  unkai slow\n  unkai slow --above 20ms",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, address string, asJSON bool, _ []string) (err error) {
		var s api.SlowLog
		var body []byte
		if above != 0 {
			body, err = post(ctx, address, "/v1/slow", api.SlowLogRequest{ThresholdSeconds: above.Seconds()}, &s)
		} else {
			body, err = page(ctx, address, "/v1/slow", &s)
		}
		if err != nil {
			return err
		}
		if asJSON {
			return o.print("%s", body)
		}
		called := o.names(ctx, address)
		text := fmt.Sprintf("recording operations that fail or take at least %s\n", exactly(s.ThresholdSeconds))
		if len(s.Unresponsive) > 0 {
			text += fmt.Sprintf("no response from %s\n", few(called.all(s.Unresponsive)))
		}
		if above == 0 {
			text += describeSlow(&s, called, time.Now())
		}
		return o.print("%s", fold(text, "  "))
	})
	cmd.Flags().DurationVar(&above, "above", 0, "set all nodes to record operations that take at least this long")
	return cmd
}

// exactly is a time to the millisecond.
func exactly(seconds float64) string {
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond).String()
}

// describeSlow has two lines for each operation.
func describeSlow(s *api.SlowLog, called names, now time.Time) string {
	if len(s.Operations) == 0 {
		return "no operations recorded\n"
	}
	var b strings.Builder
	for i := range s.Operations {
		op := &s.Operations[i]
		ended, layout := time.UnixMilli(op.EndedAt), "15:04:05"
		if now.Sub(ended) > 12*time.Hour {
			layout = "Jan _2 " + layout
		}
		took, key := "", cut(printable(op.Key), 40)
		if op.Seconds > 0 {
			took = exactly(op.Seconds)
		}
		if op.Hidden {
			key = hiddenKey
		}
		failed := ""
		switch {
		case op.InDoubt:
			failed = "  IN DOUBT"
		case op.Error != "":
			failed = "  FAILED"
		}
		fmt.Fprintf(&b, "\n%s  %6s  %s %s%s\n  %s\n", ended.Format(layout), took, op.Kind, key, failed, whySlow(op, called))
	}
	return b.String()
}

// whySlow says where the time of an operation went, or why it failed.
func whySlow(op *api.SlowOperation, called names) string {
	var parts []string
	part := func(seconds float64, what string) {
		if seconds > 0 {
			parts = append(parts, exactly(seconds)+" "+what)
		}
	}
	if op.Error != "" {
		parts = append(parts, printable(called.in(op.Error)))
	}
	part(op.QueueSeconds, "queue")
	part(op.StoreSeconds, "store")
	replicas := "replicas"
	if op.RoundTrips > 1 {
		replicas += fmt.Sprintf(", %d round trips", op.RoundTrips)
	}
	if op.SlowestReplica != "" {
		replicas += ", last reply from " + called.of(op.SlowestReplica)
	}
	part(op.ReplicaSeconds, replicas)
	if op.Coordinator != "" {
		parts = append(parts, "network delay to coordinator "+called.of(op.Coordinator)+", which responded quickly")
	}
	return cmp.Or(strings.Join(parts, "; "), "cause unknown") + " (" + called.of(op.Node) + ")"
}
