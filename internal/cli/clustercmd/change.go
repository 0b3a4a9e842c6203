package clustercmd

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/wait"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/errcode"
)

// Each command in this file changes which nodes store which buckets. It requests a plan, lets the operator confirm
// it, and starts a job.

// changeSpec defines a command that changes the cluster, and its 'unkai plan' subcommand.
type changeSpec struct {
	use, short, long, example string
	args                      cobra.PositionalArgs
	parseArgs                 func(args []string) (api.JobRequest, error)
	canGiveUpLost             bool // Whether the command has --give-up-lost
}

func parseNodeArgs(kind string) func([]string) (api.JobRequest, error) {
	return func(args []string) (api.JobRequest, error) { return api.JobRequest{Kind: kind, Nodes: args}, nil }
}

var changeSpecs = []changeSpec{
	{
		use:   "attach NODE…",
		short: "Assign data to nodes that have joined",
		long: "Assign buckets to nodes that have joined the cluster, and copy the data to\n" +
			"them.\n\n" +
			"A new node is normally attached automatically, two seconds after it joins. Use\n" +
			"this command if the node runs with --attach manual or its attach job was\n" +
			"cancelled.",
		example:   "  unkai attach 10.0.0.4:11011\n  unkai attach 7f3a 91c0 --yes --wait",
		args:      cobra.MinimumNArgs(1),
		parseArgs: parseNodeArgs("attach"),
	},
	{
		use:   "detach NODE…",
		short: "Move data off nodes and remove them (decommission)",
		long: "Move the data off nodes and remove them from the cluster (decommission).\n\n" +
			"A live node keeps serving while its data is copied. The data of a dead node is\n" +
			"copied from the other replicas.\n\n" +
			"Point the node's clients at other nodes. Once drained, the node waits up to a\n" +
			"minute for its clients to disconnect, and then its process exits. It can rejoin\n" +
			"only as a new node, with an empty data directory.",
		example:       "  unkai detach 10.0.0.2:11011\n  unkai detach 7f3a --yes --wait",
		args:          cobra.MinimumNArgs(1),
		parseArgs:     parseNodeArgs("detach"),
		canGiveUpLost: true,
	},
	{
		use:   "replace OLD NEW",
		short: "Replace one node with another",
		long: "Move all buckets of OLD to NEW, which also inherits its weight. No other bucket\n" +
			"moves. OLD may be alive or dead. NEW must have joined and be empty, so start it\n" +
			"with --attach manual.\n\n" +
			"OLD is removed after it is drained, when its clients have disconnected or a\n" +
			"minute has passed.",
		example:   "  unkai serve --join 10.0.0.1:11011 --attach manual …\n  unkai replace 10.0.0.2:11011 10.0.0.5:11011\n  unkai replace db2 db2 --disk-lost",
		args:      cobra.ExactArgs(2),
		parseArgs: parseNodeArgs("replace"),
	},
	{
		use:     "weigh NODE WEIGHT",
		short:   "Change a node's weight (its share of the data)",
		long:    "Change a node's weight. Each node stores a share of the buckets that is\nproportional to its weight.",
		example: "  unkai weigh 10.0.0.2:11011 3",
		args:    cobra.ExactArgs(2),
		parseArgs: func(args []string) (api.JobRequest, error) {
			weight, err := strconv.Atoi(args[1])
			if err != nil || weight < 1 {
				return api.JobRequest{}, command.UsageErrorf("invalid weight %q: must be a positive integer",
					args[1])
			}
			return api.JobRequest{Kind: "weigh", Nodes: args[:1], Weight: weight}, nil
		},
	},
	{
		use:   "rezone NODE ZONE",
		short: "Change a node's zone (rack or site)",
		long: "Change a node's zone. A zone is a failure domain, such as a rack or site. The\n" +
			"cluster moves buckets to keep the replicas of each key in different zones.",
		example: "  unkai rezone 10.0.0.2:11011 rack7",
		args:    cobra.ExactArgs(2),
		parseArgs: func(args []string) (api.JobRequest, error) {
			// A job of the kind "weigh" changes the weight or the zone of a node.
			return api.JobRequest{Kind: "weigh", Nodes: args[:1], Zone: &args[1]}, nil
		},
	},
	{
		use:   "rebalance",
		short: "Restore the intended data placement",
		long: "Move buckets until every node stores the share that its weight and zone call\n" +
			"for. This is needed after a job was cancelled partway, skipped a full node, or\n" +
			"replaced a node in an unbalanced cluster. It also re-creates lost replicas.",
		example:       "  unkai rebalance",
		args:          cobra.NoArgs,
		parseArgs:     parseNodeArgs("rebalance"),
		canGiveUpLost: true,
	},
	{
		use:   "replicas N",
		short: "Change the replication factor",
		long: "Change the replication factor (N) while the cluster serves requests. The read\n" +
			"quorum (R) and write quorum (W) become majorities of N. A cluster with fewer\n" +
			"than N nodes keeps one replica on each node.",
		example: "  unkai replicas 3\n  unkai replicas 3 --yes --wait",
		args:    cobra.ExactArgs(1),
		parseArgs: func(args []string) (api.JobRequest, error) {
			n, err := strconv.Atoi(args[0])
			if err != nil || n < 1 {
				return api.JobRequest{}, command.UsageErrorf(
					"invalid replication factor %q: must be a positive integer",
					args[0])
			}
			return api.JobRequest{Kind: "replicas", Replicas: n}, nil
		},
	},
}

const nodeHelp = "\n\n" +
	"Specify a node by its host name (db2 or db2:11011), its peer address, its ID or\n" +
	"four or more digits of its ID. 'unkai nodes --verbose' lists them."

// helpText returns the command's description, and how to specify nodes if it takes any.
func (e *changeSpec) helpText() string {
	if strings.Contains(e.use, "NODE") || strings.Contains(e.use, "OLD") {
		return e.long + nodeHelp
	}
	return e.long
}

// lossFlags are the flags with which an operator declares data lost.
type lossFlags struct{ giveUpLost, diskLost bool }

func (e *changeSpec) addLossFlags(cmd *cobra.Command, loss *lossFlags) {
	if name, _, _ := strings.Cut(e.use, " "); name == "detach" || name == "replace" {
		cmd.Flags().BoolVar(&loss.diskLost, "disk-lost", false,
			"the dead node's disk is destroyed: remove the node, instead of retiring it until it "+
				"returns with its writes to always-writable keys")
	}
	if e.canGiveUpLost {
		cmd.Flags().BoolVar(&loss.giveUpLost, "give-up-lost", false, "DANGER: discard the lost replicas of buckets that have permanently lost their quorum. Acknowledged "+
			"writes that only those replicas stored are lost, and so are writes to always-writable keys that "+
			"only the detached nodes stored")
	}
}

func newChangeCommands(app *command.App) (out []*cobra.Command) {
	for _, e := range changeSpecs {
		out = append(out, newChangeCommand(app, e))
	}
	return out
}

func newChangeCommand(app *command.App, e changeSpec) *cobra.Command {
	s := jobStarter{app: app}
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
	f.BoolVar(&s.force, "force", false, "start the job even if keys would keep fewer replicas than the write quorum, or buckets cannot move until more nodes are up")
	var loss lossFlags
	e.addLossFlags(cmd, &loss)
	f.BoolVar(&s.wait, "wait", false, "wait until the job ends")
	f.BoolVar(&s.JSON, "json", false, "print the job as JSON; requires --yes")
	const httpHelp = "HTTP address of any node"
	return s.BindAdmin(app, cmd, httpHelp, func(ctx context.Context, _ *command.Options, args []string) error {
		req, err := e.parseArgs(args)
		if err != nil {
			return err
		}
		req.GiveUpLost, req.DiskLost = loss.giveUpLost, loss.diskLost
		if s.JSON && !s.Yes {
			return command.ErrJSONNeedsYes
		}
		return s.run(ctx, req)
	})
}

// jobStarter plans a change, asks for confirmation, and starts its job.
type jobStarter struct {
	app *command.App
	command.Options
	wait, force bool
}

// maxStartAttempts limits how often a command with --yes plans and tries to start its job when the
// topology keeps changing between the two steps. The command then fails with the conflict.
const maxStartAttempts = 5

// run starts the job for req. The job carries the epoch of the plan, so the cluster rejects it if the
// topology has changed since the operator saw that plan. With --yes, run then plans again.
func (s *jobStarter) run(ctx context.Context, req api.JobRequest) error {
	var j api.Job
	isNoOp := false
	for attempt := 1; ; attempt++ {
		p, err := sendAfterCleanup(ctx, s.Client, adminclient.PlanJob, req)
		if err != nil {
			return err
		}
		blocking := p.BlockingWarnings
		if s.force {
			blocking = nil
		}
		// Omit the blocking warnings from the printed plan, because the error below reports them.
		p.Warnings = slices.DeleteFunc(p.Warnings, func(w string) bool { return slices.Contains(blocking, w) })
		if !s.JSON {
			if err := s.app.Printf("%s", render.Plan(&p, false /* verbose */)); err != nil {
				return err
			}
		}
		if len(blocking) > 0 {
			return command.ConflictErrorf("%s", strings.Join(blocking, "\n"))
		}
		if !s.Yes && p.NoOpReason == "" {
			if err := s.app.Confirm("Start the job?"); err != nil {
				return err
			}
		}
		confirmed := req
		confirmed.Epoch, confirmed.Force = p.Epoch, s.force
		confirmed.Nodes = p.Nodes // Use the IDs from the plan: an address may pass to another node
		j, err = sendAfterCleanup(ctx, s.Client, adminclient.StartJob, confirmed)
		if err == nil {
			isNoOp = p.NoOpReason != ""
			break
		}
		if !s.Yes || attempt == maxStartAttempts || errcode.Of(err) != errcode.TopologyChanged {
			return err
		}
	}
	if !s.wait || j.ID == 0 { // The ID is 0 if no job was needed
		switch {
		case s.JSON:
			return s.app.PrintJSON(j)
		case isNoOp:
			return nil // The plan has already said so
		case j.ID == 0:
			return s.app.Printf("nothing to do: an earlier job already made this change\n")
		}
		return s.app.Printf("job %d started; run 'unkai jobs' to see its progress\n", j.ID)
	}
	done, err := waitForJob(ctx, s.app, s.Client, j.ID)
	if err != nil {
		return err
	}
	return printEndedJob(s.app, &done, s.JSON)
}

// cleanupTimeout limits how long a command retries while nodes drop the buckets that the previous
// job moved away. A node that is down cannot drop them, so the command then returns the error.
const cleanupTimeout = 30 * time.Second

// sendAfterCleanup sends req, and repeats it while the cluster reports a pending cleanup.
func sendAfterCleanup[T any](
	ctx context.Context, client adminclient.Client, route adminclient.PostRoute[api.JobRequest, T], req api.JobRequest,
) (T, error) {
	for start := time.Now(); ; {
		response, _, err := route.Post(ctx, client, req)
		if errcode.Of(err) != errcode.CleanupPending || time.Since(start) > cleanupTimeout {
			return response, err
		}
		if wait.Sleep(ctx, command.RetryInterval) != nil {
			return response, err
		}
	}
}
