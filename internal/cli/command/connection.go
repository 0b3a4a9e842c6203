package command

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/node"
)

// A client command takes its connection settings from flags, UNKAI_* variables or a TOML file. That file is either
// a connection file, which has only those settings, or a server's own configuration file. From the latter, the
// command derives how to reach that server. A flag overrides a variable, and a variable overrides the file.

// ConnectionSettings are the settings that a client command takes from its --config file.
var ConnectionSettings = []string{"http", "endpoint", "endpoints", loginFlag, "tls-ca", "tls-cert", "tls-key"}

// addressSettings are the settings that select the server of a client command. Only 'unkai health' has "metrics".
var addressSettings = []string{"http", "endpoint", "endpoints", "metrics"}

// BindConnection adds the flags that every client command shares, except for the address. It wraps
// cmd.RunE, which must be set, so that the settings and the login file are read first. A wrapper that is added after
// this call runs before the settings are loaded, and sees only the command line.
func (o *Options) BindConnection(app *App, cmd *cobra.Command) *cobra.Command {
	f := cmd.Flags()
	f.String(ConfigFlag, "", "TOML file with http, login and tls-* settings, or a node's configuration file")
	file := f.String(loginFlag, "", "file with the NAME:PASSWORD to authenticate with")
	f.StringVar(&o.Client.TLS.CA, "tls-ca", "", "PEM file with the server's CA; enables TLS")
	f.StringVar(&o.Client.TLS.Cert, "tls-cert", "", "PEM client certificate file, for mutual TLS")
	f.StringVar(&o.Client.TLS.Key, "tls-key", "", "PEM private key file for --tls-cert")
	f.BoolVarP(&o.Yes, "yes", "y", false, "do not ask for confirmation")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.Sources, err = o.loadSettings(app, f); err != nil {
			return UsageError(err)
		}
		if *file != "" {
			if o.Client.Login, err = ReadLogin(*file); err != nil {
				return UsageErrorf("login: %w", err)
			}
			o.warnNoUsers = sync.OnceFunc(func() {
				app.PrintErr("Warning: the server has no users, so --login is not used.\n")
			})
		}
		return run(cmd, args)
	}
	return cmd
}

// loadSettings fills the flags of a client command from the environment and the --config file.
// The commands get, set, delete and bench use o.ConnectionOnly, so that no variable changes what they write.
func (o *Options) loadSettings(app *App, flags *pflag.FlagSet) (SettingSources, error) {
	file, err := loadConnectionFile(app, flags)
	if err != nil {
		return nil, err
	}
	names := SettingNames(flags)
	if o.ConnectionOnly {
		names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(ConnectionSettings, name) })
	}
	app.NoteIgnoredVariables(flags, names)
	sources, err := applySettings(flags, names, app.Env, file)
	if err != nil || slices.ContainsFunc(addressSettings, func(name string) bool { return sources[name] != "" }) {
		return sources, err
	}
	return sources, o.checkUnusedEndpoint(app, file)
}

// checkUnusedEndpoint keeps a command from silently using the default address, when the only
// address that is set is a memcached address that the command does not read.
func (o *Options) checkUnusedEndpoint(app *App, file map[string]FileSetting) error {
	const format = "%s sets a memcached address, which this command does not use: set http, UNKAI_HTTP or --http"
	listen := node.DefaultConfig().Listen
	if s := file["endpoint"]; !s.isImplied && !leadsToDefault(s.Text, listen) {
		return fmt.Errorf(format, s.Location)
	}
	for _, variable := range []string{EnvName("endpoint"), EnvName("endpoints")} {
		switch value, _ := app.Env(variable); {
		case leadsToDefault(value, listen):
		case o.ConnectionOnly:
			return fmt.Errorf(format, variable)
		default: // A script may back up the default node and restore to the endpoint
			app.PrintNote("using the default address; "+format, variable)
		}
	}
	return nil
}

// leadsToDefault reports whether a list of addresses is empty or includes the default one.
func leadsToDefault(list, defaultAddress string) bool {
	return list == "" || slices.Contains(splitAddresses(strings.ReplaceAll(list, "localhost:", ":")), defaultAddress)
}

// loadConnectionFile returns the settings of the file that --config or UNKAI_CONFIG names, if any.
//
// UNKAI_CONFIG may be set for a server on this machine, and may not be meant for client commands. A server's file from
// that variable therefore applies only if the command would otherwise miss that server: the command was given no
// address, and the file's addresses are not the defaults.
func loadConnectionFile(app *App, flags *pflag.FlagSet) (map[string]FileSetting, error) {
	path := ConfigPath(flags, app.Env)
	if path == "" {
		return nil, nil
	}
	file, isServerFile, err := readConnectionFile(app, path)
	if flags.Changed(ConfigFlag) {
		return file, err
	}
	hasAddress := slices.ContainsFunc(addressSettings, func(name string) bool {
		value, _ := app.Env(EnvName(name))
		isSetByEnv := value != "" && flags.Lookup(name) != nil
		return flags.Changed(name) || isSetByEnv
	})
	defaults := node.DefaultConfig()
	usesDefaults := leadsToDefault(file["http"].Text, defaults.HTTP) &&
		leadsToDefault(file["endpoint"].Text, defaults.Listen)
	// Of the client commands, only 'unkai health' has a --metrics flag. It is an exception: unless it has --http,
	// it always applies a server's file, which supplies the metrics address and the TLS settings.
	isHealthCheck := flags.Lookup("metrics") != nil && !flags.Changed("http")
	switch {
	// A command that has its own address can do without the file. Any other command fails in the next case, because it
	// would fall back to the default address, which may belong to another cluster.
	case hasAddress && (errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)):
		app.PrintErr("Warning: ignoring %s: %v\n", EnvName(ConfigFlag), err)
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("%w (from %s)", err, EnvName(ConfigFlag))
	case isServerFile && !isHealthCheck && (hasAddress || usesDefaults):
		return nil, nil
	}
	return file, nil
}

// readConnectionFile returns the connection settings in a TOML file. If the file configures a node
// or gateway, it returns the settings that lead to that server. It never returns a server's other
// settings: a gateway's prefix, for example, must not restrict a backup.
func readConnectionFile(app *App, path string) (settings map[string]FileSetting, isServerFile bool, err error) {
	known := slices.Concat(ConnectionSettings, app.ServerSettings)
	all, err := ReadConfigFile(path, known)
	if err != nil {
		return nil, false, err
	}
	settings = map[string]FileSetting{}
	for name, s := range all {
		switch {
		case name == "endpoint" || name == "endpoints":
			settings["endpoint"], settings["endpoints"] = s, s
		case slices.Contains(ConnectionSettings, name):
			settings[name] = s
		case name == "metrics": // For 'unkai health'
			settings[name] = s
			isServerFile = true
		default:
			isServerFile = true
		}
	}
	// A server's file may move the memcached port (listen) from its default. If the file also moves the HTTP port,
	// FindEndpoints asks the server there for its memcached address. If HTTP is off or at its default, listen becomes
	// the endpoint, so that no command sends keys to the default memcached port.
	listen, hasListen := all["listen"]
	if hasListen && settings["endpoint"].Text == "" && !leadsToDefault(listen.Text, node.DefaultConfig().Listen) {
		if http := settings["http"].Text; http == Off || leadsToDefault(http, node.DefaultConfig().HTTP) {
			listen.Text = ReplaceWildcard(listen.Text)
			listen.isImplied = true // The operator has not set an endpoint, so checkUnusedEndpoint ignores this one
			settings["endpoint"], settings["endpoints"] = listen, listen
		}
	}
	// In a server's file, the certificate and key are the server's own. The command presents them only if the server
	// requires a client certificate.
	if cert, ok := settings["tls-cert"]; ok && isServerFile {
		if _, ok := settings["tls-ca"]; !ok {
			settings["tls-ca"] = cert // Trust exactly the server's certificate
		}
		if all["tls-client-cert"].Text != "true" { // The private key may be unreadable, and is not needed
			delete(settings, "tls-cert")
			delete(settings, "tls-key")
		}
	}
	return settings, isServerFile, nil
}

// ReplaceWildcard maps a listen address such as :11080, which a variable or file may share with a
// server, to loopback. It returns other addresses unchanged.
func ReplaceWildcard(address string) string {
	if host, port, err := net.SplitHostPort(address); err == nil && isWildcard(host) {
		return net.JoinHostPort("127.0.0.1", port)
	}
	return address
}

func isWildcard(host string) bool {
	if host == "" {
		return true
	}
	ip, err := netip.ParseAddr(host)
	return err == nil && ip.IsUnspecified()
}
