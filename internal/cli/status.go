package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
)

func newStatusCommand(app *app) *cobra.Command {
	var verbose bool
	var restart restartCheck
	cmd := newAdminCommand(app, 0 /* timeout */, &cobra.Command{
		Use:   "status",
		Short: "Show cluster health and fault tolerance",
		Long: "Show the cluster's health and fault tolerance, as seen by one node. A healthy\n" +
			"cluster takes one line. Otherwise the output shows the problem, which keys are\n" +
			"unavailable, the next command to run, whether a restart is safe, and the\n" +
			"progress of the running job. A replica with corrupt records counts as down until\n" +
			"they are restored. WARNING and DATA LOSS lines do not change the exit code.\n\n" +
			"--verbose adds the node's own details and the full fault tolerance by node and\n" +
			"zone.\n\n" +
			"--restart-safe exits with 0 only if any one node can restart now without making\n" +
			"keys unavailable. Run it before each restart. --wait waits until that is so.\n\n" +
			"Exit codes:\n" +
			"  0  the node is serving and all keys are available\n" +
			"  1  the node is unreachable or not serving, or --join leads to another cluster\n" +
			"  3  with --restart-safe: a restart is not safe\n" +
			"  4  some keys are unavailable",
		Example: `  unkai status
  unkai status --verbose
  unkai status --restart-safe --wait && sudo systemctl restart unkai
  unkai status --http 127.0.0.1:11080 --json
  UNKAI_HTTP=127.0.0.1:9000 unkai status`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, opts *clientOptions, _ []string) error {
		if err := restart.validate(); err != nil {
			return usageError{err}
		}
		if restart.enabled {
			return restart.run(ctx, app, opts)
		}
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		return runStatus(ctx, app, opts, verbose)
	})
	restart.addFlags(cmd.Flags())
	addVerboseFlag(cmd, &verbose)
	return cmd
}

func runStatus(ctx context.Context, app *app, opts *clientOptions, verbose bool) error {
	// For a confirmed status, the node first checks with the other nodes that a restart is safe.
	s, body, err := opts.client.ConfirmedStatus(ctx)
	if err != nil {
		return err
	}
	if s.State == "" {
		return fmt.Errorf("the response from %s is not from an Unkai node", opts.client.Address)
	}
	if opts.json {
		err = app.printf("%s", body)
	} else {
		var names render.Names
		if mentionsOtherNodes(&s) {
			names = fetchNames(ctx, opts.client)
		}
		s.Warnings = append(s.Warnings, fetchRedisWarnings(ctx, opts, &s)...)
		// checkNextStep replaces the advice to give up a node if this machine can still connect to that node.
		s.NextStep = checkNextStep(ctx, opts, s.NextStep)
		err = app.printf("%s", render.Status(&s, names, app.terminal, verbose))
	}
	if err == nil && !s.Ready {
		err = fmt.Errorf("the node at %s is not serving: %s", opts.client.Address, s.State)
	}
	if err == nil && len(s.ForeignAddresses) > 0 {
		err = fmt.Errorf("--join leads to another cluster at %s", humanize.Printable(humanize.ShortList(s.ForeignAddresses)))
	}
	if err == nil {
		err = checkAvailable(s.FaultTolerance)
	}
	return err
}

// mentionsOtherNodes reports whether the text of a status has node IDs, which need a request for their names.
func mentionsOtherNodes(s *api.Status) bool {
	hasSkewedPeers := s.Clock != nil && len(s.Clock.SkewedPeers) > 0
	isUnhealthy := s.FaultTolerance != nil && !render.IsHealthy(s.FaultTolerance)
	hasJobOrForecast := s.Job != nil || len(s.Forecasts) > 0
	return hasJobOrForecast || len(s.HintLoss) > 0 || hasSkewedPeers || isUnhealthy
}

// fetchRedisWarnings returns the other nodes' warnings, such as a Redis collection near the size limit. Only
// the node that coordinates a key sees its size.
func fetchRedisWarnings(ctx context.Context, opts *clientOptions, s *api.Status) (warnings []string) {
	if !s.Ready || s.Gateway || s.Addresses.Redis == "" || s.Addresses.Redis == off {
		return nil
	}
	list, _, err := opts.client.Nodes(ctx)
	if err != nil {
		return []string{"failed to fetch the warnings of the other nodes: " + err.Error()}
	}
	for _, n := range list.Nodes {
		for _, problem := range n.RedisProblems {
			if n.ID != s.Node && !strings.HasPrefix(problem, api.RefusalPrefix) && len(warnings) < api.MaxRedisProblems {
				warnings = append(warnings, problem)
			}
		}
	}
	return warnings
}

// checkAvailable returns an error that wraps errNoQuorum if some buckets lack a quorum.
func checkAvailable(s *api.FaultTolerance) error {
	if s == nil || s.Unavailable == 0 {
		return nil
	}
	if len(s.Corrupt)+len(s.Damaged) > 0 {
		return fmt.Errorf("%s: %w and intact", s.DescribeUnavailable(), errNoQuorum)
	}
	return fmt.Errorf("%s: %w", s.DescribeUnavailable(), errNoQuorum)
}

var errNoQuorum = errors.New("too few of their replicas are reachable")
