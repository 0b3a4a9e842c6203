package bulkcmd

import (
	"context"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"unkai/internal/cli/command"
	"unkai/internal/connect/netclient"
	"unkai/internal/node"
	"unkai/internal/security/certs"
	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/loader"
)

var errCannotFollowMemcached = command.UsageErrorf(
	"--follow would lose writes, because memcached's watch does not report incr, decr, touch or flush_all\n" +
		"stop the writes and import without --follow\n" +
		"for sessions, see docs/reference/IMPORT.md#migrate-sessions-without-downtime")

func newImportMemcachedCommand(app *command.App) *cobra.Command {
	var source sourceOptions
	var cmd *cobra.Command
	cmd = newLoadCommand(app, new(command.Options), &cobra.Command{
		Use:   "memcached HOST:PORT",
		Short: "Import keys from a running memcached",
		Long: `Import all keys of a running memcached (1.5.4 or later) with their flags and
TTLs. The exit code is 1 if clients write to it during the import. With
--keep-existing, they may still delete keys that they also delete in Unkai.

The --source-* flags apply to memcached. --login and --tls-* apply to Unkai.` + liveImportHelp + importHelpFooter,
		Example: `  unkai import memcached 10.0.0.9:11211
  unkai import memcached 10.0.0.9:11211 --endpoint 10.0.0.1:11211,10.0.0.2:11211
  unkai import memcached old:11211 --source-login old.login --source-tls`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, cfg *loader.Config, args []string) (recordSource, error) {
		if slices.Contains(cfg.Endpoints, args[0]) {
			return nil, command.UsageErrorf(
				"endpoint: %s is the source: --endpoint must be an Unkai node or gateway", args[0])
		}
		if err := command.CheckAddresses("memcached", node.DefaultConfig().Listen, args[0]); err != nil {
			return nil, err
		}
		access, err := callInterruptibly(ctx, source.loadConfig)
		if err != nil {
			return nil, command.UsageError(err)
		}
		m, err := loader.OpenMemcached(ctx, access, args[0])
		if err != nil {
			return nil, explainSourceError(args[0], err)
		}
		from := &memcachedSource{MemcachedReader: m}
		// With --keep-existing, the application already uses Unkai, and may delete a key on both servers just before
		// its copy arrives. The import records its copies, so that it can remove those of such keys at the end.
		if keepExisting, _ := cmd.Flags().GetBool("keep-existing"); keepExisting {
			from.copies, cfg.OnOutcome = ledger.New(), from.recordCopy
		}
		return from, nil
	})
	// The flag exists only so that checkImportFlags can reject it with errCannotFollowMemcached.
	cmd.Flags().Bool("follow", false, "not supported, because memcached does not report all changes")
	command.MarkCommandLineOnly(cmd.Flags(), "follow")
	source.bind(cmd, "memcached")
	return cmd
}

// sourceOptions holds the --source-* flags.
type sourceOptions struct {
	login   string
	useTLS  bool
	tlsName string
	tls     certs.Files
}

func (o *sourceOptions) bind(cmd *cobra.Command, server string) {
	f := cmd.Flags()
	f.StringVar(&o.login, "source-login", "", "file with the NAME:PASSWORD for "+server)
	f.BoolVar(&o.useTLS, "source-tls", false, "connect to "+server+" with TLS; implied by --source-tls-*")
	f.StringVar(&o.tls.CA, "source-tls-ca", "", "PEM file with "+server+"'s CA; defaults to the system's CAs")
	f.StringVar(&o.tlsName, "source-tls-name", "", "the `name` in "+server+"'s certificate; defaults to the host")
	f.StringVar(&o.tls.Cert, "source-tls-cert", "", "PEM client certificate file for "+server)
	f.StringVar(&o.tls.Key, "source-tls-key", "", "PEM private key file for --source-tls-cert")
}

func (o *sourceOptions) loadConfig() (cfg netclient.Config, err error) {
	if o.login != "" {
		l, err := command.ReadLogin(o.login)
		if errors.Is(err, command.ErrEmptyFile) { // The usual hint is about Unkai's users
			err = fmt.Errorf("%s is empty: it must contain NAME:PASSWORD", o.login)
		}
		if err != nil {
			return cfg, fmt.Errorf("source-login: %w", err)
		}
		cfg.Username, cfg.Password = l.Name, l.Password
	}
	if o.useTLS || o.tlsName != "" || o.tls != (certs.Files{}) {
		if cfg.TLS, err = certs.ClientConfig(o.tls); err != nil {
			return cfg, errors.New("source-" + explainSourceTLS(err)) // The text starts with a name such as tls-ca
		}
	}
	if o.tlsName != "" {
		certs.ExpectName(cfg.TLS, o.tlsName)
	}
	return cfg, nil
}

// explainSourceTLS returns the text of an error from package certs with the source's flag names.
func explainSourceTLS(err error) string {
	text := strings.ReplaceAll(err.Error(), "--tls-", "--source-tls-")
	if errors.As(err, new(x509.HostnameError)) {
		text += "\nIf it is the right server, pass the certificate's name as --source-tls-name"
	}
	return text
}

// explainSourceError adds advice to an error from opening the source. It does not wrap the errors for
// which the CLI would print advice about Unkai. certs.ExplainError returns a different error only for a failed TLS
// handshake.
func explainSourceError(address string, err error) error {
	switch reason := certs.ExplainError(err); {
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no memcached is listening at %s (connection refused)", address)
	case errors.Is(err, netclient.ErrLoginRequired):
		return fmt.Errorf(
			"the memcached at %s requires authentication: pass a file that contains NAME:PASSWORD with --source-login",
			address)
	case errors.Is(err, netclient.ErrAuth):
		return fmt.Errorf("%s: check the --source-login file", err.Error())
	case reason != err: //nolint:errorlint // Tests identity, not wrapping
		return fmt.Errorf("TLS handshake with %s failed: %s", address, explainSourceTLS(reason))
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%w\nIf memcached uses TLS, pass --source-tls or --source-tls-ca FILE. A memcached that requires SASL (-S) cannot list its keys",
			err)
	}
	return err
}
