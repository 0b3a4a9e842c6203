package cli

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/node"
)

// changeSpec defines a command that changes the cluster, and its 'unkai plan' subcommand.
type changeSpec struct {
	kind, use, short, long, example string
	args                            cobra.PositionalArgs
	parseArgs                       func(args []string) (api.JobRequest, error)
	canGiveUpLost                   bool // Whether the command has --give-up-lost
}

// parseNodeArgs returns a parser for a change whose arguments are all nodes.
func parseNodeArgs(kind string) func([]string) (api.JobRequest, error) {
	return func(args []string) (api.JobRequest, error) { return api.JobRequest{Kind: kind, Nodes: args}, nil }
}

var changeSpecs = []changeSpec{
	{
		"attach", "attach NODE…", "Assign data to nodes that have joined",
		"Assign buckets to nodes that have joined the cluster, and copy the data to\n" +
			"them.\n\n" +
			"A new node is normally attached automatically, two seconds after it joins. Use\n" +
			"this command if the node runs with --attach manual or its attach job was\n" +
			"cancelled.",
		"  unkai attach 10.0.0.4:11011\n  unkai attach 7f3a 91c0 --yes --wait",
		cobra.MinimumNArgs(1), parseNodeArgs("attach"), false,
	},
	{
		"detach", "detach NODE…", "Move data off nodes and remove them (decommission)",
		"Move the data off nodes and remove them from the cluster (decommission).\n\n" +
			"A live node keeps serving while its data is copied. The data of a dead node is\n" +
			"copied from the other replicas.\n\n" +
			"Point the node's clients at other nodes. Once drained, the node waits up to a\n" +
			"minute for its clients to disconnect, and then its process exits. It can rejoin\n" +
			"only as a new node, with an empty data directory.",
		"  unkai detach 10.0.0.2:11011\n  unkai detach 7f3a --yes --wait",
		cobra.MinimumNArgs(1), parseNodeArgs("detach"), true,
	},
	{
		"replace", "replace OLD NEW", "Replace one node with another",
		"Move all buckets of OLD to NEW, which also inherits its weight. No other bucket\n" +
			"moves. OLD may be alive or dead. NEW must have joined and be empty, so start it\n" +
			"with --attach manual.\n\n" +
			"OLD is removed after it is drained, when its clients have disconnected or a\n" +
			"minute has passed.",
		"  unkai serve --join 10.0.0.1:11011 --attach manual …\n  unkai replace 10.0.0.2:11011 10.0.0.5:11011",
		cobra.ExactArgs(2), parseNodeArgs("replace"), false,
	},
	{
		"weigh", "weigh NODE WEIGHT", "Change a node's weight (its share of the data)",
		"Change a node's weight. Each node stores a share of the buckets that is\nproportional to its weight.",
		"  unkai weigh 10.0.0.2:11011 3",
		cobra.ExactArgs(2), func(args []string) (api.JobRequest, error) {
			weight, err := strconv.Atoi(args[1])
			if err != nil || weight < 1 {
				return api.JobRequest{}, usageError{fmt.Errorf("invalid weight %q: must be a positive integer", args[1])}
			}
			return api.JobRequest{Kind: "weigh", Nodes: args[:1], Weight: weight}, nil
		}, false,
	},
	{
		"rezone", "rezone NODE ZONE", "Change a node's zone (rack or site)",
		"Change a node's zone. A zone is a failure domain, such as a rack or site. The\n" +
			"cluster moves buckets to keep the replicas of each key in different zones.",
		"  unkai rezone 10.0.0.2:11011 rack7",
		cobra.ExactArgs(2), func(args []string) (api.JobRequest, error) {
			return api.JobRequest{Kind: "weigh", Nodes: args[:1], Zone: &args[1]}, nil
		}, false,
	},
	{
		"rebalance", "rebalance", "Restore the intended data placement",
		"Move buckets until every node stores the share that its weight and zone call\n" +
			"for. This is needed after a job was cancelled partway, skipped a full node, or\n" +
			"replaced a node in an unbalanced cluster. It also re-creates lost replicas.",
		"  unkai rebalance",
		cobra.NoArgs, parseNodeArgs("rebalance"), true,
	},
	{
		"replicas", "replicas N", "Change the replication factor",
		"Change the replication factor (N) while the cluster serves requests. The read\n" +
			"quorum (R) and write quorum (W) become majorities of N. A cluster with fewer\n" +
			"than N nodes keeps one replica on each node.",
		"  unkai replicas 3\n  unkai replicas 3 --yes --wait",
		cobra.ExactArgs(1), func(args []string) (api.JobRequest, error) {
			n, err := strconv.Atoi(args[0])
			if err != nil || n < 1 {
				return api.JobRequest{}, usageError{fmt.Errorf("invalid replication factor %q: must be a positive integer", args[0])}
			}
			return api.JobRequest{Kind: "replicas", Replicas: n}, nil
		}, false,
	},
}

const nodeHelp = "\n\n" +
	"Specify a node by its peer address, its ID or a unique prefix of its ID.\n" +
	"'unkai nodes --verbose' lists both addresses and IDs."

// helpText returns the command's description, and how to specify nodes if it takes any.
func (e *changeSpec) helpText() string {
	if strings.Contains(e.use, "NODE") || strings.Contains(e.use, "OLD") {
		return e.long + nodeHelp
	}
	return e.long
}

func (o *app) planCommand() *cobra.Command {
	plan := &cobra.Command{
		Use:   "plan",
		Short: "Preview a cluster change (dry run)",
		Long: "Preview a cluster change without making it (dry run). The plan shows how much\n" +
			"data would move, the fault tolerance before, during and after the change, and\n" +
			"the estimated duration at the current throttle.\n\n" +
			"--verbose adds the transfers between nodes and each node's storage use before,\n" +
			"after and at the peak. Sizes are estimates that assume a node's data is spread\n" +
			"evenly over its buckets.",
		Example: "  unkai plan detach 10.0.0.2:11011\n  unkai plan weigh 7f3a 3 --json",
		Args:    cobra.NoArgs,
		RunE:    func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	for _, e := range changeSpecs {
		var giveUp, verbose bool
		sub := o.askingFor(changeTimeout, &cobra.Command{
			Use: e.use, Short: "Preview 'unkai " + strings.Fields(e.use)[0] + "'",
			Long: "Print the plan for the following change without making it (dry run).\n\n" + e.helpText(), Example: "  unkai plan " + e.use, Args: e.args,
		}, func(ctx context.Context, address string, asJSON bool, args []string) error {
			req, err := e.parseArgs(args)
			if err != nil {
				return err
			}
			req.GiveUpLost = giveUp
			var p api.Plan
			body, err := post(ctx, address, "/v1/plan", req, &p)
			if err != nil {
				return err
			}
			if asJSON {
				return o.printf("%s", body)
			}
			return o.printf("%s", Plan(&p, verbose))
		})
		e.addGiveUpFlag(sub, &giveUp)
		addVerboseFlag(sub, &verbose)
		plan.AddCommand(sub)
	}
	return plan
}

func (e *changeSpec) addGiveUpFlag(cmd *cobra.Command, giveUp *bool) {
	if e.canGiveUpLost {
		cmd.Flags().BoolVar(giveUp, "give-up-lost", false, "DANGER: discard the lost replicas of buckets that have permanently lost their quorum. Acknowledged "+
			"writes that only those replicas stored are lost, and so are writes to always-writable keys that "+
			"only the detached nodes stored")
	}
}

// newChangeCommands returns the commands that start jobs.
func (o *app) newChangeCommands() (out []*cobra.Command) {
	for _, e := range changeSpecs {
		out = append(out, o.newChangeCommand(e))
	}
	return out
}

func (o *app) newChangeCommand(e changeSpec) *cobra.Command {
	g := jobStarter{o: o, address: node.DefaultConfig().HTTP}
	cmd := &cobra.Command{
		Use: e.use, Short: e.short,
		Long: e.helpText() + "\n\n" +
			"The command prints a plan and asks for confirmation, unless you pass --yes. The\n" +
			"job then runs in the cluster, independently of this command. Use 'unkai jobs'\n" +
			"to follow its progress.\n\n" +
			"The exit code is 3 if the job cannot start now, for example because another job\n" +
			"is running or the topology has just changed. It is 0 if the change is already\n" +
			"complete or in progress.",
		Example: e.example, Args: e.args,
	}
	f := cmd.Flags()
	f.StringVar(&g.address, "http", g.address, "HTTP address of any node")
	f.BoolVar(&g.yes, "yes", false, "do not ask for confirmation")
	f.BoolVar(&g.force, "force", false, "start the job even if keys would keep fewer replicas than the write quorum, or buckets cannot move until more nodes are up")
	var giveUp bool
	e.addGiveUpFlag(cmd, &giveUp)
	f.BoolVar(&g.wait, "wait", false, "wait until the job ends")
	f.BoolVar(&g.json, "json", false, "print the job as JSON; requires --yes")
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if _, err := loadSettings(f, o.env); err != nil {
			return usageError{err}
		}
		req, err := e.parseArgs(args)
		if err != nil {
			return err
		}
		req.GiveUpLost = giveUp
		switch {
		case g.address == "" || g.address == off:
			return usageError{errors.New("http: must be the address of a node, not " + off)}
		case g.json && !g.yes:
			return usageError{errors.New("--json requires --yes, because it cannot prompt for confirmation")}
		}
		return g.run(cmd.Context(), req)
	}
	return o.introduced(cmd)
}

// jobStarter plans a change, asks for confirmation, and starts its job.
type jobStarter struct {
	o               *app
	address         string
	yes, wait, json bool
	force           bool
}

// changeTimeout limits how long the cluster may take to commit a change.
const changeTimeout = 20 * time.Second

// maxStartAttempts limits how often a command with --yes plans and tries to start its job when the
// topology keeps changing between the two steps.
const maxStartAttempts = 5

func (g *jobStarter) run(ctx context.Context, req api.JobRequest) error {
	var j api.Job
	isNoOp := false
	for attempt := 1; ; attempt++ {
		var p api.Plan
		if err := g.postWithRetry(ctx, "/v1/plan", req, &p); err != nil {
			return err
		}
		blocking := p.BlockingWarnings
		if g.force {
			blocking = nil
		}
		p.Warnings = slices.DeleteFunc(p.Warnings, func(w string) bool { return slices.Contains(blocking, w) }) // The error below reports them
		if !g.json {
			if err := g.o.printf("%s", Plan(&p, false)); err != nil {
				return err
			}
		}
		if len(blocking) > 0 {
			return conflictError{errors.New(strings.Join(blocking, "\n"))}
		}
		if !g.yes && p.NoOpReason == "" {
			if err := g.o.confirm("Start the job?"); err != nil {
				return err
			}
		}
		confirmed := req
		confirmed.Epoch, confirmed.Force = p.Epoch, g.force
		confirmed.Nodes = p.Nodes // Use the IDs from the plan: an address may pass to another node
		err := g.postWithRetry(ctx, "/v1/jobs", confirmed, &j)
		if err == nil {
			isNoOp = p.NoOpReason != ""
			break
		}
		if !g.yes || attempt == maxStartAttempts || api.CodeOf(err) != api.CodeTopologyChanged {
			return err
		}
	}
	if !g.wait || j.ID == 0 {
		switch {
		case g.json:
			return g.o.printJSON(j)
		case isNoOp:
			return nil // The plan has already said so
		case j.ID == 0:
			return g.o.printf("nothing to do: an earlier job already made this change\n")
		}
		return g.o.printf("job %d started; run 'unkai jobs' to see its progress\n", j.ID)
	}
	done, err := g.o.waitForJob(ctx, g.address, j.ID)
	if err != nil {
		return err
	}
	return g.o.printEndedJob(&done, g.json)
}

// cleanupTimeout limits how long a command retries while nodes drop the buckets that the previous
// job moved away.
const cleanupTimeout = 30 * time.Second

func (g *jobStarter) postWithRetry(ctx context.Context, path string, v, resp any) error {
	for start := time.Now(); ; {
		err := g.postOnce(ctx, path, v, resp)
		if api.CodeOf(err) != api.CodeCleanupPending || time.Since(start) > cleanupTimeout {
			return err
		}
		select {
		case <-ctx.Done():
			return err
		case <-time.After(retryInterval):
		}
	}
}

func (g *jobStarter) postOnce(ctx context.Context, path string, v, resp any) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()
	_, err := post(ctx, g.address, path, v, resp)
	return err
}

// errDeclined reports that the operator answered no to a confirmation prompt.
var errDeclined = errors.New("cancelled; nothing was changed")

// confirm prompts for confirmation. Without a terminal it returns a usage error.
func (o *app) confirm(prompt string) error {
	if !o.terminal {
		return usageError{errors.New("cannot ask for confirmation without a terminal; pass --yes")}
	}
	o.printErr("%s [y/N] ", prompt)
	line, err := bufio.NewReader(o.in).ReadString('\n')
	if err != nil && !errors.Is(err, io.EOF) {
		return fmt.Errorf("read the confirmation: %w", err)
	}
	switch strings.ToLower(strings.TrimSpace(line)) {
	case "y", "yes":
		return nil
	}
	return errDeclined
}

// conflictError reports a request that the cluster's current state does not allow.
type conflictError struct{ error }

func (c conflictError) Unwrap() error { return c.error }
