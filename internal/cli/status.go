package cli

import (
	"context"
	"errors"
	"fmt"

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
			"cluster takes one line. Otherwise the output shows which keys are unavailable,\n" +
			"each finding with its remedy and code, the next command to run, and the progress\n" +
			"of the running job. docs/TROUBLESHOOTING.md explains each code. A cluster is not\n" +
			"healthy while any node or gateway keeps failing its clients' requests.\n\n" +
			"--verbose adds the node's own details and the full fault tolerance by node and\n" +
			"zone.\n\n" +
			"--restart-safe exits with 0 only if any one node can restart now without making\n" +
			"keys unavailable. Every node and gateway first tries new connections. Run it\n" +
			"before each restart. --wait waits until a restart is safe. If the restart of one\n" +
			"node is the remedy for its problem, name that node with --node.\n\n" +
			"Exit codes:\n" +
			"  0  the node is serving and all keys are available\n" +
			"  1  the node is unreachable or not serving, or --join leads to another cluster\n" +
			"  3  with --restart-safe: a restart is not safe\n" +
			"  4  some keys are unavailable, or reject new data for lack of space",
		Example: `  unkai status
  unkai status --verbose
  unkai status --restart-safe --wait && sudo systemctl restart unkai
  unkai status --restart-safe --node db2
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
		// checkNextStep replaces the advice to give up a node if this machine can still connect to that node.
		s.NextStep = checkNextStep(ctx, opts, s.NextStep)
		err = app.printf("%s", render.Status(&s, names, app.terminal, verbose))
	}
	if err == nil && !s.Ready {
		err = fmt.Errorf("the node at %s is not serving: %s", opts.client.Address, s.State)
	}
	if err == nil && len(s.ForeignAddresses) > 0 {
		err = fmt.Errorf("--join leads to another cluster at %s",
			humanize.Printable(humanize.ShortList(s.ForeignAddresses)))
	}
	if err == nil {
		err = checkAvailable(s.FaultTolerance)
	}
	return err
}

// mentionsOtherNodes reports whether the text of a status has node IDs, which need a request for their names.
func mentionsOtherNodes(s *api.Status) bool {
	return s.Job != nil || len(s.Findings) > 0
}

// checkAvailable returns an error that matches errNoQuorum if some buckets lack a quorum, or the space for new data.
func checkAvailable(ft *api.FaultTolerance) error {
	switch {
	case ft == nil:
	case ft.Unavailable > 0:
		return unavailableError(ft.DescribeUnavailable() + ": " + ft.DescribeQuorumCause())
	case ft.LacksSpace():
		return unavailableError(ft.DescribeLackOfSpace())
	}
	return nil
}

var errNoQuorum = errors.New("too few replicas are available")

type unavailableError string

func (e unavailableError) Error() string        { return string(e) }
func (e unavailableError) Is(target error) bool { return target == errNoQuorum }
