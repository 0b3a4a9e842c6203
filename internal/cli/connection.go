package cli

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

// connectionSettings are the settings that a client command takes from its --config file.
var connectionSettings = []string{"http", "endpoint", "endpoints", loginFlag, "tls-ca", "tls-cert", "tls-key"}

// addressSettings are the settings that select the server of a client command.
var addressSettings = []string{"http", "endpoint", "endpoints", "metrics"}

// bindConnection adds the flags that every client command shares, except for the address. It wraps
// cmd.RunE, which must be set, so that the settings and the login file are read first.
func (o *clientOptions) bindConnection(app *app, cmd *cobra.Command) *cobra.Command {
	f := cmd.Flags()
	f.String(configFlag, "", "TOML file with http, login and tls-* settings, or a node's configuration file")
	file := f.String(loginFlag, "", "file with the NAME:PASSWORD to authenticate with")
	f.StringVar(&o.client.TLS.CA, "tls-ca", "", "PEM file with the server's CA; enables TLS")
	f.StringVar(&o.client.TLS.Cert, "tls-cert", "", "PEM client certificate file, for mutual TLS")
	f.StringVar(&o.client.TLS.Key, "tls-key", "", "PEM private key file for --tls-cert")
	f.BoolVarP(&o.yes, "yes", "y", false, "do not ask for confirmation")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) (err error) {
		if o.sources, err = o.loadSettings(app, f); err != nil {
			return usageError{err}
		}
		if *file != "" {
			if o.client.Login, err = readLogin(*file); err != nil {
				return usageError{fmt.Errorf("login: %w", err)}
			}
			o.warnNoUsers = sync.OnceFunc(func() {
				app.printErr("Warning: the server has no users, so --login is not used.\n")
			})
		}
		return run(cmd, args)
	}
	return cmd
}

// loadSettings fills the flags of a client command from the environment and the --config file.
// The commands get, set, delete and bench use o.connectionOnly, so that no variable changes what they write.
func (o *clientOptions) loadSettings(app *app, flags *pflag.FlagSet) (settingSources, error) {
	file, err := loadConnectionFile(app, flags)
	if err != nil {
		return nil, err
	}
	names := settingNames(flags)
	if o.connectionOnly {
		names = slices.DeleteFunc(names, func(name string) bool { return !slices.Contains(connectionSettings, name) })
	}
	app.noteIgnoredVariables(flags, names)
	sources, err := applySettings(flags, names, app.env, file)
	if err != nil || slices.ContainsFunc(addressSettings, func(name string) bool { return sources[name] != "" }) {
		return sources, err
	}
	return sources, o.checkUnusedEndpoint(app, file)
}

// checkUnusedEndpoint keeps a command from silently using the default address, when the only
// address that is set is a memcached address that the command does not read.
func (o *clientOptions) checkUnusedEndpoint(app *app, file map[string]fileSetting) error {
	const format = "%s sets a memcached address, which this command does not use: set http, UNKAI_HTTP or --http"
	listen := node.DefaultConfig().Listen
	if s := file["endpoint"]; !s.isImplied && !leadsToDefault(s.text, listen) {
		return fmt.Errorf(format, s.location)
	}
	for _, variable := range []string{envName("endpoint"), envName("endpoints")} {
		switch value, _ := app.env(variable); {
		case leadsToDefault(value, listen):
		case o.connectionOnly:
			return fmt.Errorf(format, variable)
		default: // A script may back up the default node and restore to the endpoint
			app.printNote("using the default address; "+format, variable)
		}
	}
	return nil
}

// leadsToDefault reports whether a list of addresses is empty or includes the default one.
func leadsToDefault(list, defaultAddress string) bool {
	return list == "" || slices.Contains(splitAddresses(strings.ReplaceAll(list, "localhost:", ":")), defaultAddress)
}

// loadConnectionFile returns the settings of the --config file, if any. UNKAI_CONFIG may be set for
// a server on this machine, and may not be meant for client commands. Such a file therefore applies only if the
// command would otherwise miss that server. It also applies to 'unkai health' without --http.
func loadConnectionFile(app *app, flags *pflag.FlagSet) (map[string]fileSetting, error) {
	path := configPath(flags, app.env)
	if path == "" {
		return nil, nil
	}
	file, isServerFile, err := readConnectionFile(app, path)
	if flags.Changed(configFlag) {
		return file, err
	}
	hasAddress := slices.ContainsFunc(addressSettings, func(name string) bool {
		value, _ := app.env(envName(name))
		isSetByEnv := value != "" && flags.Lookup(name) != nil
		return flags.Changed(name) || isSetByEnv
	})
	defaults := node.DefaultConfig()
	usesDefaults := leadsToDefault(file["http"].text, defaults.HTTP) &&
		leadsToDefault(file["endpoint"].text, defaults.Listen)
	isHealthCheck := flags.Lookup("metrics") != nil && !flags.Changed("http")
	switch {
	// Without an address, an unreadable file must not send the command to the default address.
	case hasAddress && (errors.Is(err, fs.ErrPermission) || errors.Is(err, fs.ErrNotExist)):
		app.printErr("Warning: ignoring %s: %v\n", envName(configFlag), err)
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("%w (from %s)", err, envName(configFlag))
	case isServerFile && !isHealthCheck && (hasAddress || usesDefaults):
		return nil, nil
	}
	return file, nil
}

// readConnectionFile returns the connection settings in a TOML file. If the file configures a node
// or gateway, it returns the settings that lead to that server. It never returns a server's other
// settings: a gateway's prefix, for example, must not restrict a backup.
func readConnectionFile(app *app, path string) (settings map[string]fileSetting, isServerFile bool, err error) {
	known := slices.Concat(connectionSettings,
		settingNames(newServeCommand(app).Flags()), settingNames(newGatewayCommand(app).Flags()))
	all, err := readConfigFile(path, known)
	if err != nil {
		return nil, false, err
	}
	settings = map[string]fileSetting{}
	for name, s := range all {
		switch {
		case name == "endpoint" || name == "endpoints":
			settings["endpoint"], settings["endpoints"] = s, s
		case slices.Contains(connectionSettings, name):
			settings[name] = s
		case name == "metrics": // For 'unkai health'
			settings[name] = s
			isServerFile = true
		default:
			isServerFile = true
		}
	}
	listen, hasListen := all["listen"]
	if hasListen && settings["endpoint"].text == "" && !leadsToDefault(listen.text, node.DefaultConfig().Listen) {
		// Commands find the memcached port through any other HTTP address.
		if http := settings["http"].text; http == off || leadsToDefault(http, node.DefaultConfig().HTTP) {
			listen.text = replaceWildcard(listen.text)
			listen.isImplied = true
			settings["endpoint"], settings["endpoints"] = listen, listen
		}
	}
	if cert, ok := settings["tls-cert"]; ok && isServerFile {
		if _, ok := settings["tls-ca"]; !ok {
			settings["tls-ca"] = cert // Trust exactly the server's certificate
		}
		if all["tls-client-cert"].text != "true" { // The private key may be unreadable, and is not needed
			delete(settings, "tls-cert")
			delete(settings, "tls-key")
		}
	}
	return settings, isServerFile, nil
}

// replaceWildcard maps a listen address such as :11080, which a variable or file may share with a
// server, to loopback. It returns other addresses unchanged.
func replaceWildcard(address string) string {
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

// readOnlyCommands change nothing. They accept --yes like all client commands, but their help omits it.
var readOnlyCommands = []string{
	"status", "health", "nodes", "top", "locate", "explain", "debug", "plan", "jobs", "list", "upgrade", "get", "keys",
	"find", "export",
}

func hideUnusedYesFlags(cmd *cobra.Command) {
	for _, sub := range cmd.Commands() {
		if f := sub.Flags().Lookup("yes"); f != nil {
			f.Hidden = slices.Contains(readOnlyCommands, sub.Name()) || cmd.Name() == "plan"
		}
		hideUnusedYesFlags(sub)
	}
}
