package cli

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/spf13/cobra"

	"unkai/internal/certs"
	"unkai/internal/gateway"
	"unkai/internal/peer"
)

const httpHostsHelp = "additional host names to accept in HTTP requests on a loopback address, such as a local proxy's upstream"

func (o *app) gatewayCommand() *cobra.Command {
	cfg := gateway.DefaultConfig()
	logs := defaultLogOptions
	maxValue := byteSize(cfg.MaxValue)
	cmd := &cobra.Command{
		Use:   "gateway",
		Short: "Run a local proxy that routes clients to the cluster",
		Long: `Run a gateway on each application host. Applications connect to it as to a
memcached on localhost, and it routes each request to the right node. It follows
nodes as they fail, join and leave. A gateway stores no data and is not a
cluster member. It accepts clients once it has found the cluster.

Every flag can also be set by an environment variable or in the --config file,
as with 'unkai serve'.`,
		Example: `  # list any nodes; the gateway discovers the rest
  unkai gateway --join 10.0.0.1:11011,10.0.0.2:11011

  # on a Unix socket that the group can use, with a key prefix
  unkai gateway --join 10.0.0.1:11011 --prefix shop: \
    --listen /run/unkai-gateway/unkai.sock --socket-mode 0660

  # if the nodes use --peer-key, derive a gateway key from it
  unkai gateway key --peer-key peer.key > gateway.key
  unkai gateway --join 10.0.0.1:11011 --key gateway.key`,
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.String(configFlag, "", "TOML configuration file")
	f.StringSliceVar(&cfg.Join, "join", nil, "--peer addresses of cluster nodes; one reachable node is enough")
	f.StringVar(&cfg.KeyFile, "key", "", "file with the gateway key; see 'unkai gateway key'")
	f.StringVar(&cfg.Listen, "listen", cfg.Listen, "address for memcached clients, or the path of a Unix socket")
	f.StringVar(&cfg.SocketMode, "socket-mode", "", "permissions of the Unix socket in octal, such as 0660; by default the umask decides")
	f.StringVar(&cfg.HTTP, "http", cfg.HTTP, "address for HTTP (health, metrics, status and keys); \"off\" disables it")
	f.StringSliceVar(&cfg.HTTPHosts, "http-hosts", nil, httpHostsHelp)
	addServerTLSFlags(cmd, &cfg.TLS, certs.PortClients, certs.PortHTTP)
	f.StringVar(&cfg.Prefix, "prefix", "", "prefix to add to every key; clients do not see it")
	f.Var(&maxValue, "max-value", "maximum value size; the nodes have their own limit")
	f.IntVar(&cfg.MaxConns, "max-connections", cfg.MaxConns, "maximum number of client connections")
	f.DurationVar(&cfg.IdleTimeout, "idle-timeout", cfg.IdleTimeout, "close client connections that are idle for this long; 0 disables")
	f.DurationVar(&cfg.RequestTimeout, "request-timeout", cfg.RequestTimeout, "maximum time for one operation")
	addEnumFlag(cmd, &logs.level, "log-level", "minimum level of log messages", "debug", "info", "warn", "error")
	addEnumFlag(cmd, &logs.format, "log-format", "log format; auto is text on a terminal, else JSON", "auto", "text", "json")
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		from, err := loadSettings(f, o.env)
		if err != nil {
			return usageError{err}
		}
		cfg.MaxValue = int(maxValue)
		if cfg.HTTP == off {
			cfg.HTTP = ""
		}
		if err := cfg.Validate(); err != nil {
			return usageError{from.addSource(err)}
		}
		log, err := logs.newLogger(o.err, o.terminal)
		if err != nil {
			return usageError{fmt.Errorf("log-level: %w", err)}
		}
		cfg.Log, cfg.Version = log, version
		if err := processFileLimit.raiseTo(uint64(serverFilesNeeded(cfg.MaxConns, &cfg.TLS))); err != nil {
			return err
		}
		log.Info("starting a gateway", "version", currentBuild().String(), "pid", os.Getpid(), "join", cfg.Join)
		start := func(ctx context.Context) (server, error) {
			p, err := gateway.Start(ctx, cfg)
			if err != nil {
				return nil, err
			}
			return p, nil
		}
		return o.runServer(log, start, func(n server) { o.printConnectHelp(n, &cfg.TLS, logs.isText(o.terminal), log) })
	}
	cmd.AddCommand(o.gatewayKeyCommand())
	return cmd
}

func (o *app) gatewayKeyCommand() *cobra.Command {
	var from string
	cmd := &cobra.Command{
		Use:   "key",
		Short: "Print the key that gateways need",
		Long: `Print the key that gateways need when the nodes use --peer-key. The gateway key
is derived from the peer key and does not reveal it. It lets a gateway run
client operations but not join as a node, so application hosts never need the
peer key.`,
		Example: `  unkai gateway key --peer-key peer.key > gateway.key`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := loadSettings(cmd.Flags(), o.env); err != nil {
				return usageError{err}
			}
			if from == "" {
				return usageError{errors.New("peer-key: the file with the nodes' peer key is required")}
			}
			secret, err := os.ReadFile(from)
			if err != nil {
				return fmt.Errorf("read the peer key: %w", err)
			}
			key, err := peer.DeriveGatewayKey(secret)
			if err != nil {
				return fmt.Errorf("%s: %w", from, err)
			}
			return o.printf("%s\n", key)
		},
	}
	cmd.Flags().StringVar(&from, "peer-key", "", "file with the secret that all nodes share")
	return cmd
}
