package servercmd

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"os"
	"runtime"
	"slices"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/base/setting"
	"unkai/internal/base/textfile"
	"unkai/internal/cli/command"
	"unkai/internal/cli/resources"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/security/auth"
	"unkai/internal/security/certs"
)

// serveCommand is 'unkai serve' with the settings that its flags fill in.
type serveCommand struct {
	*cobra.Command
	app       *command.App
	cfg       node.Config
	shared    *serverFlags
	usersFile string
}

func newServeCommand(app *command.App) *cobra.Command { return declareServe(app).Command }

func declareServe(app *command.App) *serveCommand {
	c := &serveCommand{app: app, cfg: node.DefaultConfig()}
	cfg := &c.cfg
	shared := newServerFlags(&cfg.Shared)
	cmd := &cobra.Command{
		Use:   "serve",
		Short: "Run a storage node",
		Long: "Run a storage node. On SIGTERM or SIGINT, the node finishes the requests it has\n" +
			"accepted, flushes its data and exits with code 0. A second signal exits\n" +
			"immediately. SIGHUP reloads the TLS certificates.\n\n" +
			"You can also set each flag with an environment variable (UNKAI_MAX_VALUE for\n" +
			"--max-value) or in the TOML file given by --config (max-value = \"4MiB\"). Flags\n" +
			"override variables, and variables override the file. Sizes are in bytes or have\n" +
			"a unit, such as 512k, 64MiB or 1GB (all powers of 1024).",
		Example: "  # A durable node for local clients, with its data in ./unkai-data\n" +
			"  unkai serve\n\n" +
			"  # A dedicated data directory and a larger read cache\n" +
			"  unkai serve --data /var/lib/unkai --cache 4GiB\n\n" +
			"  # An in-memory node: faster, but empty after a restart\n" +
			"  unkai serve --store memory --memory 8GiB\n\n" +
			"  # Join the cluster of an existing node\n" +
			"  unkai serve --data /var/lib/unkai2 --join 10.0.0.1:11011 --peer 10.0.0.2:11011\n\n" +
			"  # Create a cluster: run the same command on three machines, in any order\n" +
			"  unkai serve --peer :11011 --join db1:11011,db2:11011,db3:11011 --expect 3\n\n" +
			"  # Read settings from the environment or from a file\n" +
			"  UNKAI_STORE=memory UNKAI_MEMORY=8GiB unkai serve\n" +
			"  unkai serve --config /etc/unkai.toml\n\n" +
			"  # Validate that file before a restart\n" +
			"  unkai serve --config /etc/unkai.toml --check",
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	shared.addConfigFlags(f)
	f.StringVar(&cfg.DataDir, "data", cfg.DataDir, "data directory")
	f.StringVar(&cfg.Listen, "listen", cfg.Listen, "listen address for memcached clients")
	f.StringVar(&cfg.Peer, "peer", cfg.Peer, "listen address for other nodes and gateways")
	f.StringVar(&cfg.AdvertisePeer, "advertise-peer", "",
		"HOST:PORT at which other nodes and gateways reach this node, if it differs from --peer")
	addRedisFlags(f, &cfg.Redis)
	addSentinelFlags(f, &cfg.Sentinel)
	shared.addHTTPFlags(f,
		"listen address for the HTTP API (keys, administration, health, metrics and profiles); \"off\" disables it")
	f.StringSliceVar(&cfg.Join, "join", nil,
		"peer addresses of nodes in the cluster to join; without this, a new node creates a cluster")
	f.IntVar(&cfg.Expect, "expect", 0, "if no cluster exists yet, create one when this many of the --join nodes are up, so that all nodes can use the same settings")
	f.StringVar(&cfg.PeerKeyFile, "peer-key", "",
		"file with a secret shared by all nodes, which authenticates and encrypts the traffic between them")
	shared.addTrustFlag(f)
	addServerTLSFlags(cmd, &cfg.TLS, certs.PortClients, certs.PortHTTP, certs.PortPeers)
	f.StringVar(&c.usersFile, "initial-users", "",
		"file with NAME:PERMISSIONS:BCRYPT_HASH lines; a new or open cluster gets these users, and requires authentication")
	f.StringVar(&cfg.Zone, "zone", "",
		"failure domain of this node, such as a rack or site; the replicas of a key are spread across zones")
	f.IntVar(&cfg.Weight, "weight", cfg.Weight, "this node's share of the data, relative to the weights of other nodes")
	command.AddEnumFlag(cmd, &cfg.Attach, "attach",
		"whether a new node receives data automatically or waits for 'unkai attach'",
		node.AttachAuto, node.AttachManual)
	f.BoolVar(&cfg.Restored, "restored", false, "declare the data directory to be a snapshot, and merge it with those of the other nodes that start "+
		"with this flag. Use it for one start. Writes missing from all snapshots are lost")
	f.DurationVar(&cfg.AutoReplace, "auto-replace", 0, "re-replicate a node's data after it is unreachable for this long; 0 disables; applies only when creating a cluster")
	command.AddEnumFlag(cmd, &cfg.Store, "store", "storage engine", node.StoreDisk, node.StoreMemory)
	command.AddEnumFlag(cmd, &cfg.Sync, "sync",
		"when to fsync: always (before acknowledging), interval (once per second) or off (left to the OS)",
		"always", "interval", "off")
	f.Var((*command.ByteSize)(&cfg.CacheBytes), "cache",
		"read cache size, with --store disk; a cgroup memory limit can lower the default")
	f.Var((*command.ByteSize)(&cfg.MemoryBytes), "memory",
		"memory limit for records, with --store memory; a cgroup memory limit can lower the default")
	shared.addLimitFlags(f, "maximum size of a value")
	f.IntVar(&cfg.N, "n", cfg.N, "replication factor: replicas of each key, at most one per node")
	f.IntVar(&cfg.R, "r", cfg.R,
		"read quorum, by default a majority of N; "+
			"keys are strong (linearizable) if R+W > N and W > N/2, and always writable otherwise")
	f.IntVar(&cfg.W, "w", cfg.W,
		"write quorum, by default a majority of N: replicas that store a write before it is acknowledged")
	f.IntVar(&cfg.Buckets, "buckets", cfg.Buckets,
		"number of buckets (partitions), a power of two; fixed when the data directory is created")
	shared.addLogFlags(cmd, "log format; auto is text on a terminal and JSON otherwise")
	cmd.RunE = func(*cobra.Command, []string) error { return c.run() }
	c.Command, c.shared = cmd, shared
	return c
}

// load applies the environment and the files to the parsed flags, and validates the result.
func (c *serveCommand) load() error {
	validate := func() (err error) {
		applyMajorityQuorums(&c.cfg, c.shared.sources)
		c.cfg.InitialUsers, err = readInitialUsers(c.usersFile)
		err = errors.Join(err, c.cfg.Validate(), checkDataDirLasts(c.cfg.DataDir))
		return errors.Join(err, checkDataVariable(c.app, c.Flags(), c.shared.sources, c.cfg.DataDir))
	}
	return c.shared.load(c.app, c.Flags(), validate, &c.cfg.Sentinel.Listen)
}

// checkStart runs the steps after load that can fail a start, without their effects. ctx limits the lookups.
func (c *serveCommand) checkStart(ctx context.Context, log *slog.Logger) (*api.TLSStatus, error) {
	c.cfg.Log = log
	filesErr := resources.ReserveNodeFiles(&c.cfg)
	listenErr := checkListenAddresses(ctx, c.Flags())
	cert, err := node.Check(ctx, c.cfg)
	return cert, errors.Join(filesErr, listenErr, err)
}

// checkRestart returns an error if this running node could not start again, for 'unkai status --restart-safe'. It
// builds a new serve command, which parses the arguments of this process and reads the files as they are now.
func checkRestart(ctx context.Context, app *command.App, running *node.Config) error {
	root := &cobra.Command{}
	c := declareServe(app)
	root.AddCommand(c.Command)
	_, args, err := root.Find(app.Args)
	if err == nil {
		err = c.ParseFlags(args)
	}
	if err == nil {
		err = c.load()
	}
	if err != nil {
		return err
	}
	cert, err := c.checkStart(ctx, slog.New(slog.DiscardHandler))
	return c.shared.sources.AddSource(errors.Join(err, checkExpiry(cert), running.CheckKeepsData(&c.cfg)))
}

// readsPipe reports whether a setting names a file that can be read only once.
func (c *serveCommand) readsPipe() bool {
	tls := &c.cfg.TLS
	paths := []string{command.ConfigPath(c.Flags(), c.app.Env), c.usersFile, c.cfg.PeerKeyFile, tls.Cert, tls.Key,
		tls.CA}
	return slices.ContainsFunc(paths, func(path string) bool {
		info, err := os.Stat(path)
		return err == nil && !info.Mode().IsRegular()
	})
}

func (c *serveCommand) run() error {
	app, cfg, shared := c.app, &c.cfg, c.shared
	if shared.check.enabled {
		return runCheck(app, shared, c.load, func(log, memoryLog *slog.Logger) (*api.TLSStatus, error) {
			app.WarnAboutUnknownVariables(log, c.Command)
			describeMemory(app, shared.sources).FitNode(memoryLog, cfg)
			warnAboutSettings(log, cfg)
			return c.checkStart(c.Context(), log)
		})
	}
	return shared.run(app, c.Command, c.load, c.prepare, func(ctx context.Context) (command.Server, error) {
		n, err := app.StartNode(ctx, *cfg)
		return n, explainDataDirError(app, cfg.DataDir, err)
	})
}

// prepare fits the settings to the limits of the process, and logs the start.
func (c *serveCommand) prepare(log *slog.Logger) error {
	app, cfg, shared := c.app, &c.cfg, c.shared
	if err := resources.ReserveNodeFiles(cfg); err != nil {
		return err
	}
	file := cmp.Or(command.ConfigPath(c.Flags(), app.Env), "none")
	log.Info("starting",
		"version", command.CurrentBuild().String(), "pid", os.Getpid(), "cpus", runtime.GOMAXPROCS(0), "config", file)
	describeMemory(app, shared.sources).FitNode(log, cfg)
	warnAboutSettings(log, cfg)
	cfg.GivenFlags = slices.Sorted(maps.Keys(shared.sources))
	readsPipe := c.readsPipe()
	cfg.CheckStart = func(ctx context.Context) error {
		// A pipe cannot be read again, and the next process gets a new one, so its settings cannot be checked now.
		if readsPipe {
			return nil
		}
		return checkRestart(ctx, app, cfg)
	}
	return nil
}

// applyMajorityQuorums sets the quorums that were not given, so that --n alone never makes keys always writable.
func applyMajorityQuorums(cfg *node.Config, given command.SettingSources) {
	majority := cfg.N/2 + 1
	if given.Precedence("r") == command.FromDefault {
		cfg.R = majority
	}
	if given.Precedence("w") == command.FromDefault {
		cfg.W = majority
	}
}

func readInitialUsers(path string) ([]topology.User, error) {
	if path == "" {
		return nil, nil
	}
	text, err := os.ReadFile(path)
	if err == nil {
		text, err = textfile.Decode(text)
	}
	if err != nil {
		return nil, setting.Errorf("initial-users", "%w", err)
	}
	users, err := auth.ParseUsers(string(text))
	if err != nil {
		return nil, setting.Errorf("initial-users", "%s: %w", path, err)
	}
	return users, nil
}

func warnAboutSettings(log *slog.Logger, cfg *node.Config) {
	switch {
	case cfg.Store == node.StoreMemory:
		log.Warn("--store memory: this node loses all its data when the process exits",
			"limit", (*command.ByteSize)(&cfg.MemoryBytes).String(),
			"hint", "use --store disk with a new data directory to keep data across restarts")
	case cfg.Sync == "interval":
		log.Warn("--sync interval: a power failure or OS crash can lose the last second of writes",
			"hint", "a crash of this process alone loses nothing; use --sync always to survive power failures")
	case cfg.Sync == "off":
		log.Warn("--sync off: a power failure or OS crash can lose minutes of writes",
			"hint", "a crash of this process alone loses nothing; use --sync always to survive power failures")
	}
	hasNoPeerCredentials := cfg.PeerKeyFile == "" && cfg.TLS.CA == ""
	acceptsAnyPeer := hasNoPeerCredentials || cfg.TLS.AllowsPlaintext(certs.PortPeers)
	if !adminclient.IsLoopback(cfg.Peer) && acceptsAnyPeer && !cfg.TrustedNetwork {
		log.Warn("peer authentication is off: another host could imitate a member", "peer", cfg.Peer,
			"hint", "set --peer-key, or require peer certificates with --tls-ca")
	}
}
