package clustercmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
	"unkai/internal/base/wait"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/topology"
)

// restartCheck is 'unkai status --restart-safe'. A rolling restart runs it before each node. A restart is
// safe if any one node can stop without making keys unavailable, and can then return.
type restartCheck struct {
	enabled, wait bool
	timeout       time.Duration
	node          string // Empty for any one node
}

// restartRetryInterval is longer than RetryInterval, because a check can make every node open connections.
const restartRetryInterval = time.Second

type restartReport struct {
	RestartSafe bool   `json:"restart_safe"`
	Reason      string `json:"reason,omitempty"`
}

func (c *restartCheck) addFlags(f *pflag.FlagSet) {
	f.BoolVar(&c.enabled, "restart-safe", false, "exit with 0 only if restarting a node is known to be safe")
	f.BoolVar(&c.wait, "wait", false, "with --restart-safe, wait until a restart is safe")
	f.DurationVar(&c.timeout, "timeout", 0, "with --wait, fail after this long; 0 waits forever")
	f.StringVar(&c.node, "node", "", "with --restart-safe, check only the restart of this node")
	command.MarkCommandLineOnly(f, "restart-safe", "timeout", "node")
}

func (c *restartCheck) validate() error {
	switch {
	case c.wait && !c.enabled:
		return errors.New("wait: requires --restart-safe")
	case c.node != "" && !c.enabled:
		return errors.New("node: requires --restart-safe")
	case c.timeout < 0:
		return errors.New("timeout: must not be negative")
	case c.timeout > 0 && !c.wait:
		return errors.New("timeout: requires --wait")
	}
	return nil
}

func (c *restartCheck) run(ctx context.Context, app *command.App, opts *command.Options) error {
	err := c.check(ctx, opts.Client)
	if c.wait {
		err = c.waitUntilSafe(ctx, app, opts, err)
	}
	if err == nil {
		text := "a restart is safe, one node at a time\n"
		if c.node != "" {
			text = "a restart is safe for " + humanize.Printable(c.node) + "\n"
		}
		return app.PrintResult(opts.JSON, restartReport{RestartSafe: true}, text)
	}
	if opts.JSON {
		return errors.Join(err, app.PrintJSON(restartReport{Reason: err.Error()}))
	}
	return err
}

// waitUntilSafe repeats a check that returned err. It moves to the next --http address if a node fails.
func (c *restartCheck) waitUntilSafe(ctx context.Context, app *command.App, opts *command.Options, err error) error {
	start := time.Now()
	var reportedAt time.Time
	client := opts.Client
	for err != nil && !command.IsPermanentError(err) {
		waited := time.Since(start)
		if c.timeout > 0 && waited >= c.timeout {
			return fmt.Errorf("waited %v: %w", c.timeout, err)
		}
		if time.Since(reportedAt) >= waitReportInterval {
			reportedAt = time.Now()
			app.PrintErr("%s\n", render.Wrap(fmt.Sprintf("waiting: %v", err), "  "))
		}
		if wait.Sleep(ctx, restartRetryInterval) != nil {
			return ctx.Err()
		}
		if !command.IsConflict(err) { // A conflict means that the node works, and reports that a restart is unsafe
			next := slices.Index(opts.AdminAddrs, client.Address) + 1
			client = client.At(opts.AdminAddrs[next%len(opts.AdminAddrs)])
		}
		err = c.check(ctx, client)
	}
	return err
}

// check returns nil only if a serving node reports that a restart is safe, and every node that it counts on
// responds now. It returns a conflict if the node reports otherwise.
func (c *restartCheck) check(ctx context.Context, client adminclient.Client) error {
	const unknown = "cannot tell whether a restart is safe"
	s, _, err := client.ProbedStatus(ctx, c.node)
	switch {
	case err != nil:
		return fmt.Errorf("%s: %w", unknown, err)
	case s.Gateway:
		return command.UsageErrorf("%s is a gateway: pass a node's HTTP address with --http", client.Address)
	case !s.Ready || s.FaultTolerance == nil:
		return fmt.Errorf("%s: the node at %s is not serving: %s", unknown, client.Address, humanize.Printable(s.State))
	case len(s.ForeignAddresses) > 0:
		return fmt.Errorf("%s: --join leads to another cluster at %s", unknown, humanize.Printable(humanize.ShortList(s.ForeignAddresses)))
	}
	list, _, err := client.Nodes(ctx)
	if err != nil {
		return fmt.Errorf("%s: %w", unknown, err)
	}
	// A rolling upgrade runs this check with the new binary. If the cluster's feature level is too old for this
	// release, the first node that restarts with it could not serve.
	features := topology.Features{RaisedLevel: list.FeatureLevel}
	if err := features.CheckLevel(); err != nil {
		return command.ConflictErrorf("a restart with this release is not safe: %w", err)
	}
	if reason := c.explainUnsafeRestart(&s, &list); reason != "" {
		return command.ConflictErrorf("a restart is not safe: %s", humanize.Printable(reason))
	}
	return nil
}

// explainUnsafeRestart returns "" if a restart is safe.
func (c *restartCheck) explainUnsafeRestart(s *api.Status, list *api.NodeList) string {
	ft, names := s.FaultTolerance, render.NamesOf(list.Nodes)
	switch {
	case ft.RestartUnconfirmed != "": // It names the node or gateway that has not confirmed, and the reason
		return names.ReplaceIDs(ft.RestartUnconfirmed)
	case !ft.RestartSafe && s.Healthy:
		return "the cluster " + ft.DescribeTolerance()
	case !ft.RestartSafe:
		const advice = "; run 'unkai status' for details; if restarting one node is the remedy, name it with --node"
		return names.ReplaceIDs(s.Headline) + advice
	case c.node != "": // Skip the check below, because the node to restart may hang and not respond
		return ""
	}
	for i := range list.Nodes {
		// A failure detector can lag behind a crash. RestartSafe already accounts for the nodes in ft.Unreachable.
		if n := &list.Nodes[i]; !n.Alive && !slices.Contains(ft.Unreachable, n.ID) {
			return names.Lookup(n.ID) + " does not respond"
		}
	}
	return ""
}
