package cli

import (
	"fmt"
	"log/slog"
	"net"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/server/admin"
)

// walkCommands calls visit with every command that has no subcommands or has its own flags.
func walkCommands(cmd *cobra.Command, visit func(path []string, cmd *cobra.Command)) {
	for _, sub := range cmd.Commands() {
		if !sub.HasSubCommands() || sub.HasLocalFlags() {
			visit(strings.Fields(sub.CommandPath())[1:], sub)
		}
		walkCommands(sub, visit)
	}
}

func TestEveryClientCommandHasTheSharedFlags(t *testing.T) {
	notClients := []string{"init", "serve", "gateway", "gateway key", "dev", "bench compare", "placement simulate", "version", "completion"}
	walkCommands(newRootCommand(&command.App{}), func(path []string, cmd *cobra.Command) {
		name, flags := strings.Join(path, " "), cmd.Flags()
		if slices.Contains(notClients, name) {
			return
		}
		want := []string{"http", command.ConfigFlag, "login", "tls-ca", "tls-cert", "tls-key", "yes"}
		if cmd.Name() == "add" {
			want = append(want, command.IfNotExistsFlag)
		}
		for _, flag := range want {
			if flags.Lookup(flag) == nil {
				t.Errorf("unkai %s lacks --%s", name, flag)
			}
		}
		if flags.ShorthandLookup("y") == nil {
			t.Errorf("unkai %s lacks -y", name)
		}
		if cmd.Name() == "list" && !cmd.HasAlias("ls") {
			t.Errorf("unkai %s lacks the alias ls", name)
		}
		// The command must also read the file.
		args := slices.Concat(path, []string{"--config", writeTempFile(t, "htp = 'a:1'")})
		for n := 0; n < 3 && cmd.ValidateArgs(args[len(args)-n:]) != nil; n++ {
			args = append(args, "1")
		}
		checkContains(t, name, runExpecting(t, exitUsage, args...), `unknown setting "htp"; did you mean "http"?`)
	})
}

func TestNoFlagReportsAParserError(t *testing.T) {
	walkCommands(newRootCommand(&command.App{}), func(path []string, cmd *cobra.Command) {
		cmd.Flags().VisitAll(func(f *pflag.Flag) {
			for _, text := range []string{`1.5"x`, "99999999999999999999999"} {
				if err := f.Value.Set(text); err != nil {
					if got := command.ExplainValueError(f, err).Error(); !strings.HasPrefix(got, "must be") &&
						!strings.Contains(got, "number is out of range") {
						t.Errorf("%v --%s %s: %s", path, f.Name, text, got)
					}
				}
			}
		})
	})
	const want = "must be a whole number"
	checkContains(t, "flag", runExpecting(t, exitUsage, "serve", "--weight", "1.5"), `"1.5" for --weight: `+want)
	checkContains(t, "file", runExpecting(t, exitUsage, "serve", "--config", writeTempFile(t, "weight = 1.5")), `weight: "1.5": `+want)
}

// importKey imports one key and returns the command's standard error.
func importKey(t *testing.T, code int, key string, env map[string]string, args ...string) string {
	t.Helper()
	s := newTestApp()
	s.in, s.env = fmt.Sprintf(`{"key":%q,"value":"v"}`, key), env
	_, stderr := s.mustRun(t, code, append([]string{"import", "json", "-"}, args...)...)
	return stderr
}

func TestAddressPrecedence(t *testing.T) {
	target, other := startNode(t), startNode(t)
	gateway := startGateway(t, target).HTTPAddr().String()
	_, port, err := net.SplitHostPort(target.HTTPAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	serverFile := writeTempFile(t, "data = 'x'\nprefix = 'ignored:'\nhttp = ':"+port+"'")
	otherFile := writeTempFile(t, "http = '"+other.HTTPAddr().String()+"'")
	for name, test := range map[string]struct {
		env  map[string]string
		args []string
	}{
		"node":           {nil, []string{httpFlag(target)}},
		"gateway":        {nil, []string{"--http", "http://" + gateway + "/"}},
		"file":           {nil, []string{"--config", serverFile}},
		"variable":       {map[string]string{"UNKAI_HTTP": "0.0.0.0:" + port, "UNKAI_CONFIG": otherFile}, nil},
		"endpoint-flag":  {map[string]string{"UNKAI_HTTP": other.HTTPAddr().String()}, []string{endpointFlag(target)}},
		"both-variables": {map[string]string{"UNKAI_HTTP": other.HTTPAddr().String(), "UNKAI_ENDPOINT": target.ClientAddr().String()}, nil},
		"http-flag":      {map[string]string{"UNKAI_ENDPOINT": other.ClientAddr().String()}, []string{httpFlag(target)}},
		"server-tls":     {map[string]string{"UNKAI_CONFIG": writeTempFile(t, "data = 'x'\ntls-cert = 'missing.pem'")}, []string{endpointFlag(target)}},
	} {
		importKey(t, exitOK, name, test.env, test.args...)
		runExpecting(t, exitOK, "get", name, "--config", serverFile)
	}
	if keys := runExpecting(t, exitOK, "ls", httpFlag(other)); strings.Contains(keys, "flag") || strings.Contains(keys, "variable") {
		t.Errorf("the other cluster has keys: %s", keys)
	}
	for _, command := range [][]string{{"nodes"}, {"top"}, {"job", "list"}, {"backup", t.TempDir()}, {"detach", "x", "-y"}} {
		checkContains(t, command[0], runExpecting(t, exitFailed, append(command, "--http", gateway)...), "is a gateway, but this command needs a node")
	}

	// Behind a forwarded port, the reported memcached address can belong to another cluster.
	forwarded := serveRoute(t, "/v1/identity", 200, fmt.Sprintf(`{"node":%q,"addresses":{"listen":%q}}`, target.ID(), other.ClientAddr()))
	checkContains(t, "error", importKey(t, exitFailed, "k", nil, "--http", forwarded), "another server listens there", "--endpoint")
}

func TestEnvironmentOfOlderScripts(t *testing.T) {
	n := startNode(t)
	address := n.HTTPAddr().String()
	for _, path := range []string{writeTempFile(t, "data = 'x'\ntls-cert = 'missing.pem'"), filepath.Join(t.TempDir(), "missing.toml")} {
		importKey(t, exitOK, "k", map[string]string{"UNKAI_CONFIG": path, "UNKAI_HTTP": address}, "--overwrite", "-y")
	}
	env := map[string]string{"UNKAI_HTTP": address}
	checkContains(t, "error", importKey(t, exitUsage, "k", env, "--overwrite"), "UNKAI_HTTP selects")
	importKey(t, exitOK, "k", env, "--overwrite", endpointFlag(n))

	s := newTestApp()
	s.env = map[string]string{"UNKAI_CONFIG": writeTempFile(t, "data = 'x'\nhttp = '"+address+"'")}
	s.mustRun(t, exitOK, "health")
}

func TestCommandSentToMetricsPort(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := admin.StartMetrics(l, admin.Config{Status: func() api.Status { return api.Status{} }, Log: slog.New(slog.DiscardHandler)}, func(err error) { t.Error(err) })
	defer func() { _ = server.Close() }()
	for _, command := range [][]string{{"status"}, {"nodes"}, {"get", "k"}} {
		checkContains(t, command[0], runExpecting(t, exitFailed, append(command, "--http", l.Addr().String())...), "is a --metrics port")
	}
}

func TestProvisioningIsRepeatable(t *testing.T) {
	at, login := httpFlag(startNode(t)), filepath.Join(t.TempDir(), "app.login")
	run := func(code int, command string) string {
		t.Helper()
		return runExpecting(t, code, append(strings.Fields(command), at, "--if-not-exists", "-y")...)
	}
	password := writeTempFile(t, "a long enough password")
	for range 2 {
		run(exitOK, "user add app --can read,write --prefix k --save "+login)
		run(exitOK, "user add ops --can operate --password-file "+password)
		run(exitOK, "user add reader --can read")
		run(exitOK, "user add service --certificate")
		run(exitOK, "index add user: city --wait")
		run(exitOK, "namespace set cart: --r 1 --w 1")
	}
	for command, want := range map[string]string{
		"user add reader --can write":                            "has the permissions read",
		"user add reader --can read --prefix a":                  "other key prefixes",
		"user add reader --can read --certificate":               "has a password",
		"user add service":                                       "has no password",
		"user add reader --can read --save " + login + "2":       "does not hold its password",
		"user add reader --can read --password-file " + password: "does not accept the password",
		"namespace set cart: --r 1 --w 2":                        "already exists with --r 1 --w 1",
	} {
		checkContains(t, command, run(exitConflict, command), want)
	}
	runExpecting(t, exitConflict, "index", "add", "user:", "city", at)

	// A user without the monitor permission can still find the memcached port.
	runExpecting(t, exitOK, "user", "require", "-y", at)
	importKey(t, exitOK, "k", nil, "--config", writeTempFile(t, fmt.Sprintf("http = %q\nlogin = %q", strings.TrimPrefix(at, "--http="), login)))
}

func TestReplicationFactorAboveNodeCount(t *testing.T) {
	n := startNode(t)
	runExpecting(t, exitOK, "replicas", "5", "-y", "--wait", httpFlag(n))
	checkContains(t, "status", runExpecting(t, exitOK, "status", httpFlag(n)), "5 replicas configured; each key has 1")
	status := api.Status{Ready: true, State: "serving", Quorum: &api.Quorum{N: 1}, ConfiguredN: 3}
	if got := render.Status(&status, nil, render.StatusOptions{}); got != "serving\n" {
		t.Errorf("the default replication factor is shown: %q", got)
	}
}
