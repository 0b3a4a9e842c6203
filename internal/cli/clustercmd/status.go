package clustercmd

import (
	"context"
	"fmt"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
)

func newStatusCommand(app *command.App) *cobra.Command {
	var view render.StatusOptions
	var restart restartCheck
	cmd := command.NewAdmin(app, &cobra.Command{
		Use:   "status",
		Short: "Show cluster health and fault tolerance",
		Long: "Show the cluster's health and fault tolerance, as seen by one node. A healthy\n" +
			"cluster takes one line. Otherwise the first line gives the root cause, and the\n" +
			"second the next step. The consequences, the other findings and the running job\n" +
			"follow. docs/reference/FINDINGS.md explains each code. A cluster is not\n" +
			"healthy while any node or gateway keeps failing its clients' requests.\n\n" +
			"--all lists each consequence. --verbose also adds the node's own details and\n" +
			"the full fault tolerance by node and zone.\n\n" +
			"--restart-safe exits with 0 only if any one node can restart now without making\n" +
			"keys unavailable. Every node first runs the checks of a start, and every node\n" +
			"and gateway tries new connections. Run it before each restart. --wait waits\n" +
			"until a restart is safe. If the restart of one node is the remedy for its\n" +
			"problem, name that node with --node.\n\n" +
			"Exit codes:\n" +
			"  0  the node is serving and all keys are available\n" +
			"  1  the node is unreachable or not serving, or --join leads to another cluster\n" +
			"  3  with --restart-safe: a restart is not safe\n" +
			"  4  some keys are unavailable, or reject new data for lack of space",
		Example: `  unkai status
  unkai status --all
  unkai status --restart-safe --wait && sudo systemctl restart unkai
  unkai status --restart-safe --node db2
  unkai status --http 127.0.0.1:11080 --json
  UNKAI_HTTP=127.0.0.1:9000 unkai status`,
		Args: cobra.NoArgs,
	}, func(ctx context.Context, opts *command.Options, _ []string) error {
		if err := restart.validate(); err != nil {
			return command.UsageError(err)
		}
		if restart.enabled {
			return restart.run(ctx, app, opts)
		}
		return runStatus(ctx, app, opts, view)
	})
	restart.addFlags(cmd.Flags())
	cmd.Flags().BoolVar(&view.All, "all", false, "list every finding, including the consequences of others")
	command.MarkCommandLineOnly(cmd.Flags(), "all")
	command.AddVerboseFlag(cmd, &view.Verbose)
	return cmd
}

func runStatus(ctx context.Context, app *command.App, opts *command.Options, view render.StatusOptions) error {
	s, body, err := opts.Client.ConfirmedStatus(ctx)
	if err != nil {
		return err
	}
	if opts.JSON {
		err = app.Printf("%s", body)
	} else {
		var names render.Names
		if mentionsOtherNodes(&s) {
			names = fetchNames(ctx, opts.Client)
		}
		// CheckNextStep replaces the advice to give up a node if this machine can still connect to that node.
		s.NextStep = command.CheckNextStep(ctx, opts, s.NextStep)
		view.Terminal = app.Terminal
		err = app.Printf("%s", render.Status(&s, names, view))
	}
	if err == nil && !s.Ready {
		err = fmt.Errorf("the node at %s is not serving: %s", opts.Client.Address, s.State)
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

// checkAvailable returns an error that matches ErrNoQuorum if some buckets lack a quorum, or the space for new data.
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

type unavailableError string

func (e unavailableError) Error() string        { return string(e) }
func (e unavailableError) Is(target error) bool { return target == command.ErrNoQuorum }
