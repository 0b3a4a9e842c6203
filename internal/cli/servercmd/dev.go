package servercmd

import (
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/cli/devcluster"
	"unkai/internal/node"
)

func newDevCommand(app *command.App) *cobra.Command {
	cfg := devcluster.Config{Size: 3, Store: node.StoreDisk}
	cmd := &cobra.Command{
		Use:   "dev",
		Short: "Run a test cluster on this machine",
		Long: "Run a test cluster on this machine, with one process per node. The nodes use\n" +
			"the first free ports from 11211 (clients), 11011 (peers) and 11080 (HTTP).\n\n" +
			"Type commands on standard input to inject failures:\n" +
			"  status    list the nodes\n" +
			"  kill N    kill node N\n" +
			"  pause N   suspend node N\n" +
			"  heal N    restart or resume node N\n" +
			"  quit      stop all nodes and exit\n\n" +
			"SIGINT, SIGTERM and Ctrl-D on a terminal also stop the cluster. The data is\n" +
			"deleted on exit unless you pass --data.",
		Example: "  unkai dev --nodes 3\n" +
			"  unkai dev --redis --sentinel\n" +
			"  unkai dev --nodes 5 --store memory\n" +
			"  unkai dev --nodes 3 --data ./try    # keeps the data for the next run",
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.IntVar(&cfg.Size, "nodes", cfg.Size, "number of nodes")
	command.AddEnumFlag(cmd, &cfg.Store, "store", "storage engine", node.StoreDisk, node.StoreMemory)
	f.StringVar(&cfg.Dir, "data", "",
		"directory for data and logs; by default a temporary directory that is deleted on exit")
	f.BoolVar(&cfg.Redis, "redis", false, "also serve Redis clients, on the first free ports from 6379")
	f.BoolVar(&cfg.Sentinel, "sentinel", false,
		"also serve Redis Sentinel clients, on the first free ports from 26379; implies --redis")
	f.BoolVar(&cfg.RedisNonAtomic, "redis-non-atomic", false, redisNonAtomicHelp)
	cmd.RunE = func(*cobra.Command, []string) error {
		if _, err := command.LoadSettings(f, app.Env); err != nil {
			return command.UsageError(err)
		}
		if cfg.Size < 1 || cfg.Size > devcluster.MaxNodes {
			return command.UsageErrorf("nodes: must be from 1 to %d, not %d", devcluster.MaxNodes, cfg.Size)
		}
		cfg.Redis = cfg.Redis || cfg.Sentinel
		signals, release := app.NotifySignals()
		defer release()
		cfg.In = app.In
		cfg.Terminal = app.Terminal
		cfg.Printf = app.PrintErr
		cfg.Signals = signals
		cfg.StopTimeout = shutdownTimeout + 4*time.Second // Longer than a node waits for its own clients
		return devcluster.Run(cfg)
	}
	return cmd
}
