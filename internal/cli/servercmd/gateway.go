package servercmd

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/cli/resources"
	"unkai/internal/gateway"
	"unkai/internal/peer"
	"unkai/internal/security/certs"
)

const defaultUserHelp = "user for clients on loopback or a Unix socket that do not log in; " +
	"every local program then has its permissions"

func newGatewayCommand(app *command.App) *cobra.Command {
	cfg := gateway.DefaultConfig()
	shared := newServerFlags(&cfg.Shared)
	cmd := &cobra.Command{
		Use:   "gateway",
		Short: "Run a local proxy that routes clients to the cluster",
		Long: `Run a gateway on each application host. Applications connect to it as to a
memcached or Redis on localhost, and it routes each request to the right node.
It follows nodes as they fail, join and leave. It stores no data and is not a
cluster member. It accepts clients once it has found the cluster.

Every flag can also be set by an environment variable or in the --config file,
as with 'unkai serve'. SIGHUP reloads the TLS certificates.`,
		Example: `  # list any nodes; the gateway discovers the rest
  unkai gateway --join 10.0.0.1:11011,10.0.0.2:11011

  # on a Unix socket that the group can use, with a key prefix
  unkai gateway --join 10.0.0.1:11011 --prefix shop: \
    --listen /run/unkai-gateway/unkai.sock --socket-mode 0660

  # for memcached clients that cannot log in
  unkai gateway --join 10.0.0.1:11011 --default-user app

  # if the nodes use --peer-key, derive a gateway key from it
  unkai gateway key --peer-key peer.key > gateway.key
  unkai gateway --join 10.0.0.1:11011 --key gateway.key`,
		Args: cobra.NoArgs,
	}
	f := cmd.Flags()
	shared.addConfigFlags(f)
	f.StringSliceVar(&cfg.Join, "join", nil, "--peer addresses of cluster nodes; one reachable node is enough")
	f.StringVar(&cfg.KeyFile, "key", "", "file with the gateway key; see 'unkai gateway key'")
	f.StringVar(&cfg.Listen, "listen", cfg.Listen, "address for memcached clients, or the path of a Unix socket")
	f.StringVar(&cfg.SocketMode, "socket-mode", "",
		"permissions of the Unix socket in octal, such as 0660; by default the umask decides")
	addRedisFlags(f, &cfg.Redis)
	shared.addHTTPFlags(f, "address for HTTP (health, metrics, status and keys); \"off\" disables it")
	f.BoolVar(&cfg.HTTPKeys, "http-keys", false,
		"serve keys over HTTP even if --listen is a Unix socket, whose permissions do not apply there")
	f.StringVar(&cfg.DefaultUser, "default-user", "", defaultUserHelp)
	shared.addTrustFlag(f)
	addServerTLSFlags(cmd, &cfg.TLS, certs.PortClients, certs.PortHTTP)
	f.StringVar(&cfg.Prefix, "prefix", "", "prefix to add to every key; clients do not see it")
	f.BoolVar(&cfg.Ephemeral, "ephemeral", false,
		"leave the cluster's status at a graceful shutdown; for pods and autoscaled hosts, whose names do not return")
	shared.addLimitFlags(f, "maximum value size; the nodes have their own limit")
	shared.addLogFlags(cmd, "log format; auto is text on a terminal, else JSON")
	load := func() error { return shared.load(app, f, cfg.Validate) }
	cmd.RunE = func(cmd *cobra.Command, _ []string) error {
		if shared.check.enabled {
			return runCheck(app, shared, load, func(log, memoryLog *slog.Logger) (*api.TLSStatus, error) {
				cfg.Log = log
				app.WarnAboutUnknownVariables(log, cmd)
				filesErr := resources.ReserveGatewayFiles(cfg.MaxConns, &cfg.TLS)
				describeMemory(app, nil).FitGateway(memoryLog, &cfg.ClientLimits)
				cert, err := gateway.Check(cfg)
				return cert, errors.Join(filesErr, checkListenAddresses(cmd.Context(), f), err)
			})
		}
		prepare := func(log *slog.Logger) error {
			if err := resources.ReserveGatewayFiles(cfg.MaxConns, &cfg.TLS); err != nil {
				return err
			}
			log.Info("starting a gateway",
				"version", command.CurrentBuild().String(), "pid", os.Getpid(), "join", cfg.Join)
			describeMemory(app, nil).FitGateway(log, &cfg.ClientLimits)
			// By default, a gateway's ports also accept clients without TLS, but only from trusted hosts. An explicit
			// --tls-optional applies to all hosts.
			cfg.PlaintextIsLocal = shared.sources.Precedence("tls-optional") == command.FromDefault
			return nil
		}
		start := func(ctx context.Context) (command.Server, error) {
			p, err := gateway.Start(ctx, cfg)
			if err != nil {
				return nil, err
			}
			return p, nil
		}
		return shared.run(app, cmd, load, prepare, start)
	}
	cmd.AddCommand(newGatewayKeyCommand(app), newGatewayRemoveCommand(app))
	return cmd
}

func newGatewayKeyCommand(app *command.App) *cobra.Command {
	var from string
	cmd := &cobra.Command{
		Use:   "key",
		Short: "Print the key that gateways need",
		Long: `Print the key that gateways need when the nodes use --peer-key. The gateway key
is derived from the peer key and does not reveal it. It lets a gateway run
client operations but not join as a node, so application hosts never need the
peer key. If the output is a file, other users lose their access to it.`,
		Example: `  unkai gateway key --peer-key peer.key > gateway.key`,
		Args:    cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if _, err := command.LoadSettings(cmd.Flags(), app.Env); err != nil {
				return command.UsageError(err)
			}
			if from == "" {
				return command.UsageErrorf("peer-key: the file with the nodes' peer key is required")
			}
			secret, err := os.ReadFile(from)
			if err != nil {
				return fmt.Errorf("read the peer key: %w", err)
			}
			key, err := peer.DeriveGatewayKey(secret)
			if err != nil {
				return fmt.Errorf("%s: %w", from, err)
			}
			return app.PrintSecret(key + "\n")
		},
	}
	cmd.Flags().StringVar(&from, "peer-key", "", "file with the secret that all nodes share")
	return cmd
}
