package clustercmd

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/telemetry/activity"
)

func newSlowCommand(app *command.App) *cobra.Command {
	var above time.Duration
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "slow",
		Short: "List recent slow and failed operations",
		Long: "List the recent slow and failed operations of all nodes and gateways, newest\n" +
			"first. Those of gateways arrive within seconds. The latency has these parts:\n\n" +
			"  queue     waiting for earlier operations on the same key, or for other\n" +
			"            listings\n" +
			"  store     reading the key from the coordinator's store, or writing and\n" +
			"            syncing it if the coordinator is the only replica\n" +
			"  replicas  waiting for a quorum of replicas, including their fsyncs\n\n" +
			"A page of a key listing or query appears as 'list PREFIX*' or 'query PREFIX*'.\n\n" +
			"--above sets the threshold for recording an operation, on all nodes and\n" +
			"gateways. A node resets the threshold to 100ms when it restarts.",
		Example: "  unkai slow\n  unkai slow --above 20ms",
		Args:    cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) (err error) {
		var s api.SlowLog
		var body []byte
		if above != 0 {
			req := api.SlowLogRequest{ThresholdSeconds: above.Seconds()}
			s, body, err = adminclient.SetSlowThreshold.Post(ctx, opts.Client, req)
		} else {
			s, body, err = adminclient.SlowLog.Get(ctx, opts.Client)
		}
		if err != nil {
			return err
		}
		if opts.JSON {
			return app.Printf("%s", body)
		}
		names := fetchNames(ctx, opts.Client)
		text := fmt.Sprintf("recording operations that fail or take at least %s\n", formatMillis(s.ThresholdSeconds))
		if len(s.Unresponsive) > 0 {
			text += fmt.Sprintf("no response from %s\n", humanize.ShortList(names.LookupAll(s.Unresponsive)))
		}
		if above == 0 {
			text += formatSlowLog(&s, names, time.Now())
		}
		return app.Printf("%s", render.Wrap(text, "  "))
	})
	cmd.Flags().DurationVar(&above, "above", 0, "set all nodes to record operations that take at least this long")
	return cmd
}

func formatMillis(seconds float64) string {
	return time.Duration(seconds * float64(time.Second)).Round(time.Millisecond).String()
}

// formatSlowLog formats each operation in two lines.
func formatSlowLog(s *api.SlowLog, names render.Names, now time.Time) string {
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
		took, key := "", render.Truncate(render.ReportedKey(op.Key, op.KeyBase64, op.Hidden), 40)
		if op.Seconds > 0 {
			took = formatMillis(op.Seconds)
		}
		isPrefix := op.Kind == activity.KindList || op.Kind == activity.KindQuery
		if isPrefix && !op.Hidden {
			key += "*"
		}
		failed := ""
		switch {
		case op.InDoubt:
			failed = "  IN DOUBT"
		case op.Error != "":
			failed = "  FAILED"
		}
		fmt.Fprintf(&b, "\n%s  %6s  %s %s%s\n  %s\n",
			ended.Format(layout), took, op.Kind, key, failed, formatSlowCause(op, names))
	}
	return b.String()
}

func formatSlowCause(op *api.SlowOperation, names render.Names) string {
	var parts []string
	addPart := func(seconds float64, what string) {
		if seconds > 0 {
			parts = append(parts, formatMillis(seconds)+" "+what)
		}
	}
	if op.Error != "" {
		parts = append(parts, humanize.Printable(names.ReplaceIDs(op.Error)))
	}
	addPart(op.QueueSeconds, "queue")
	addPart(op.StoreSeconds, "store")
	replicas := "replicas"
	if op.RoundTrips > 1 {
		replicas += fmt.Sprintf(", %d round trips", op.RoundTrips)
	}
	if op.SlowestReplica != "" {
		replicas += ", last reply from " + names.Lookup(op.SlowestReplica)
	}
	addPart(op.ReplicaSeconds, replicas)
	if op.Coordinator != "" {
		parts = append(parts, "network delay to coordinator "+names.Lookup(op.Coordinator)+", which responded quickly")
	}
	source := names.Lookup(op.Node)
	if op.Gateway != "" {
		source = "gateway " + humanize.Printable(op.Gateway)
	}
	return cmp.Or(strings.Join(parts, "; "), "cause unknown") + " (" + source + ")"
}
