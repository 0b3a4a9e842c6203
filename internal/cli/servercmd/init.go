package servercmd

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"time"
	"unicode"

	"github.com/spf13/cobra"

	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/provision"
	"unkai/internal/cli/render"
	"unkai/internal/process/lifecycle"
	"unkai/monitoring"
)

func newInitCommand(app *command.App) *cobra.Command {
	req := provision.Request{Alerts: monitoring.Alerts, ReadPassword: readPassword}
	var flushPrefix, defaultUser string
	var nonAtomic, asJSON bool
	cmd := &cobra.Command{
		Use:   "init DIR",
		Short: "Write the certificates and settings of a secure cluster",
		Long: `Write everything that a cluster with TLS and required logins needs to DIR:

  HOST/           a host's settings and certificate; copy them to /etc/unkai
  prometheus/     Prometheus's settings and alerts; copy them to /etc/prometheus
  operator.toml   the connection file for unkai commands
  admin.login     the password of the user admin
  ca.crt, ca.key  the certificate authority (CA); keep the key secret

A host is a DNS name or an IP address that all other hosts can reach. The
command contacts no host. See docs/PRODUCTION.md for the next steps.

Each later run renews all certificates for a year, and adds the hosts that you
name. It never replaces the CA, a key or a password. It keeps your edits: if a
line that you edited must change, it writes FILE.new and warns. A new host gets
the edits that all other hosts of its role have.`,
		Example: `  unkai init cluster --nodes db1,db2,db3 --gateways app1,app2

  # For frameworks that write several keys at once, or cannot log in
  unkai init cluster --redis-non-atomic --default-user app

  # Renew the certificates
  unkai init cluster

  # Replace a host
  unkai init cluster --nodes db4 --remove db3`,
		Args: cobra.ExactArgs(1),
	}
	f := cmd.Flags()
	f.SortFlags = false
	f.StringSliceVar(&req.Nodes, "nodes", nil, "hosts that run a node")
	f.StringSliceVar(&req.Gateways, "gateways", nil, "hosts that run a gateway")
	f.StringSliceVar(&req.Remove, "remove", nil, "hosts to remove from the settings; this does not detach a node")
	f.StringVar(&defaultUser, "default-user", "", "on gateways, the "+defaultUserHelp)
	f.BoolVar(&nonAtomic, "redis-non-atomic", false, redisNonAtomicHelp)
	f.StringVar(&flushPrefix, "flush-prefix", "",
		"restrict flushes to a prefix, and allow them there even if it is no cache")
	f.BoolVar(&asJSON, "json", false, "print JSON")
	// Other commands have settings of the same name, such as flush-prefix, which must not apply here.
	command.MarkCommandLineOnly(f, command.SettingNames(f)...)
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		app.NoteIgnoredVariables(f, nil)
		if f.Changed("flush-prefix") {
			if err := checkFlushPrefix(flushPrefix); err != nil {
				return command.UsageError(err)
			}
			// An empty prefix clears the setting, so that the hosts flush only caches again.
			req.FlushPrefix = &flushPrefix
		}
		if f.Changed("default-user") {
			req.DefaultUser = &defaultUser
		}
		if f.Changed("redis-non-atomic") {
			req.RedisNonAtomic = &nonAtomic
		}
		req.Dir = args[0]
		req.Now = time.Now()
		return runInit(app, req, asJSON)
	}
	return cmd
}

func checkFlushPrefix(prefix string) error {
	if strings.ContainsFunc(prefix, func(r rune) bool { return r == unicode.ReplacementChar || !unicode.IsPrint(r) }) {
		return errors.New("flush-prefix: must be printable UTF-8")
	}
	limits := lifecycle.DefaultClientLimits()
	limits.FlushPrefix = prefix
	return limits.Validate()
}

func readPassword(path string) (string, error) {
	login, err := command.ReadLogin(path)
	if err != nil {
		return "", err
	}
	return login.Password, nil
}

func runInit(app *command.App, req provision.Request, asJSON bool) error {
	result, err := provision.Run(req)
	if errors.As(err, new(provision.InvalidError)) {
		return command.UsageError(err)
	}
	if err != nil {
		return err
	}
	err = app.PrintResult(asJSON, result, formatInit(req.Dir, result))
	for _, text := range result.Warnings {
		app.PrintErr("%s\n", render.Wrap("Warning: "+text, "  "))
	}
	return err
}

func formatInit(dir string, r *provision.Result) string {
	var b strings.Builder
	addList := func(label string, items []string) {
		if len(items) > 0 {
			row := fmt.Sprintf("%-10s%s", label, strings.Join(items, ", "))
			b.WriteString(render.Wrap(row, strings.Repeat(" ", 10)) + "\n")
		}
	}
	addList("nodes", r.Nodes)
	addList("gateways", r.Gateways)
	if !r.CreatedCA { // Only the first run creates the CA, and all its files are new
		addList("created", r.Created)
		addList("updated", r.Updated)
		addList("has edits", r.Edited)
		addList("inherited", r.Inherited)
	}
	fmt.Fprintf(&b, "The certificates are valid until %s.\n\n", r.Expires.Format(time.DateOnly))
	folder := humanize.Printable(filepath.Join(dir, "HOST"))
	b.WriteString(render.Wrap("Copy the files in "+folder+" to /etc/unkai on each host.", "") + "\n")
	if !r.CreatedCA {
		b.WriteString("Running servers reload their certificates without a restart.\nA changed setting needs one.\n")
		return b.String()
	}
	b.WriteString("Start the service unkai or unkai-gateway there, and then run:\n")
	fmt.Fprintf(&b, "  unkai nodes --wait %d --config %s\n",
		len(r.Nodes), humanize.Printable(filepath.Join(dir, provision.OperatorFile)))
	return b.String()
}
