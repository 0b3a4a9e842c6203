package servercmd

import (
	"cmp"
	"log/slog"
	"net"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/connect/adminclient"
	"unkai/internal/process/serverconfig"
	"unkai/internal/process/stats"
	"unkai/internal/security/certs"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
	"unkai/internal/server/sentinel"
)

// serverFlags declares the flags that 'unkai serve' and 'unkai gateway' share. The help lists flags in the order of
// their declaration, so each command adds these sets of flags between its own flags.
type serverFlags struct {
	cfg      *serverconfig.Shared
	maxValue command.ByteSize // load copies it to cfg
	logs     logOptions
	check    checkFlags
	sources  command.SettingSources // load sets it
}

func newServerFlags(cfg *serverconfig.Shared) *serverFlags {
	return &serverFlags{
		cfg:      cfg,
		maxValue: command.ByteSize(cfg.MaxValue),
		logs:     logOptions{level: "info", format: "auto"},
	}
}

// addConfigFlags adds the first flags of the help: --config and those of a check.
func (s *serverFlags) addConfigFlags(f *pflag.FlagSet) {
	f.SortFlags = false
	f.String(command.ConfigFlag, "", "TOML configuration file")
	s.check.addFlags(f)
}

func (s *serverFlags) addHTTPFlags(f *pflag.FlagSet, httpHelp string) {
	f.StringVar(&s.cfg.HTTP, "http", s.cfg.HTTP, httpHelp)
	f.StringVar(&s.cfg.Metrics, "metrics", "",
		"listen address that serves only metrics and health checks, without authentication, such as :11090")
	f.StringSliceVar(&s.cfg.HTTPHosts, "http-hosts", nil, "additional host names to accept in HTTP requests, such as a proxy's upstream; if set, other names are rejected on all addresses, not only on loopback")
}

func (s *serverFlags) addTrustFlag(f *pflag.FlagSet) {
	f.BoolVar(&s.cfg.TrustedNetwork, "trusted-network", false,
		"give other hosts full access without credentials, unless the cluster requires authentication")
}

func (s *serverFlags) addLimitFlags(f *pflag.FlagSet, maxValueHelp string) {
	l := &s.cfg.ClientLimits
	f.Var(&s.maxValue, "max-value", maxValueHelp)
	f.IntVar(&l.MaxConns, "max-connections", l.MaxConns, "maximum number of client connections")
	f.DurationVar(&l.IdleTimeout, "idle-timeout", l.IdleTimeout,
		"close client connections that are idle for this long; 0 disables")
	f.BoolVar(&l.DisableFlushAll, "disable-flush-all", l.DisableFlushAll,
		"reject flushes of keys outside caches; gateways obey a node's setting")
	f.StringVar(&l.FlushPrefix, "flush-prefix", l.FlushPrefix,
		"restrict this server's flushes to a prefix, and allow them there even if it is no cache")
	f.DurationVar(&l.RequestTimeout, "request-timeout", l.RequestTimeout,
		"timeout for an operation, extended for large values and distant replicas; "+
			"a write can wait up to eight times as long while nodes lack CPU time")
}

const redisNonAtomicHelp = "allow RENAME, and MSET, MULTI and scripts with several keys; they apply key by key"

func addRedisFlags(f *pflag.FlagSet, s *redis.Settings) {
	s.Scripts = script.NewEngine()
	f.StringVar(&s.Listen, "redis", "", "listen address for Redis clients, such as 127.0.0.1:6379; off by default")
	f.BoolVar(&s.NonAtomic, "redis-non-atomic", false, redisNonAtomicHelp)
}

func addSentinelFlags(f *pflag.FlagSet, s *sentinel.Settings) {
	f.StringVar(&s.Listen, "sentinel", "",
		"listen address for Redis Sentinel clients, such as 127.0.0.1:26379; requires --redis; off by default")
	f.StringVar(&s.Name, "sentinel-name", sentinel.DefaultName, "master name that Sentinel clients request")
	f.StringVar(&s.AdvertiseRedis, "advertise-redis", "",
		"HOST:PORT at which Sentinel clients reach this node's Redis port, if it differs from --redis")
	f.StringVar(&s.AdvertiseSentinel, "advertise-sentinel", "",
		"HOST:PORT at which clients reach this node's Sentinel port, if it differs from --sentinel")
}

func (s *serverFlags) addLogFlags(cmd *cobra.Command, formatHelp string) {
	command.AddEnumFlag(cmd, &s.logs.level, "log-level", "minimum level of log messages", "debug", "info", "warn",
		"error")
	command.AddEnumFlag(cmd, &s.logs.format, "log-format", formatHelp, "auto", "text", "json")
}

// load applies the environment and the configuration file to f, clears the addresses that are "off",
// and validates the settings. ownOptionalAddrs are the addresses that only this command can turn off.
func (s *serverFlags) load(
	app *command.App, f *pflag.FlagSet, validate func() error, ownOptionalAddrs ...*string,
) error {
	if s.check.json && !s.check.enabled {
		return command.UsageErrorf("json: requires --check; for a log in JSON, use --log-format json")
	}
	if value, _ := app.Env(command.EnvName("check")); value != "" && !f.Changed("check") {
		return command.UsageErrorf("UNKAI_CHECK is not a setting: pass --check, or unset it to start the server")
	}
	sources, err := command.LoadSettings(f, app.Env)
	if err != nil {
		return command.UsageError(err)
	}
	s.cfg.MaxValue = int(s.maxValue)
	s.sources = sources
	optionalAddrs := append([]*string{&s.cfg.HTTP, &s.cfg.Metrics, &s.cfg.Redis.Listen}, ownOptionalAddrs...)
	for _, addr := range optionalAddrs {
		if *addr == command.Off {
			*addr = ""
		}
	}
	if err := validate(); err != nil {
		return command.UsageError(sources.AddSource(err))
	}
	return nil
}

// describeLaunch returns the settings in effect, after they were fitted to the memory limit.
func describeLaunch(app *command.App, f *pflag.FlagSet) stats.Launch {
	launch := stats.Launch{MemoryLimit: app.MemoryLimit()}
	for _, name := range command.SettingNames(f) {
		flag := f.Lookup(name)
		value := flag.Value.String()
		s := api.Setting{Name: name, Value: value, IsDefault: value == flag.DefValue}
		if list, ok := flag.Value.(pflag.SliceValue); ok {
			s.Value = strings.Join(list.GetSlice(), ",")
		}
		launch.Settings = append(launch.Settings, s)
	}
	return launch
}

func addServerTLSFlags(cmd *cobra.Command, s *certs.Settings, ports ...string) {
	f := cmd.Flags()
	f.StringVar(&s.Cert, "tls-cert", "",
		"PEM certificate file; enables TLS on the client and\nHTTP ports, and is reloaded when it changes")
	f.StringVar(&s.Key, "tls-key", "", "PEM private key file, if not in --tls-cert")
	f.StringVar(&s.CA, "tls-ca", "",
		"PEM file with the CA that issues the certificates\nof nodes, gateways and clients")
	f.BoolVar(&s.RequireClientCert, "tls-client-cert", false, "require a client certificate (mutual TLS)")
	f.StringSliceVar(&s.PlaintextPorts, "tls-optional", s.PlaintextPorts,
		"ports that also accept connections without TLS:\n"+strings.Join(ports, ", "))
}

// printConnectHelp shows how to connect: as commands to copy if the log is text, otherwise as one
// log entry.
func printConnectHelp(app *command.App, n command.Server, tlsSettings *certs.Settings, isText bool, log *slog.Logger) {
	host, port := localHostPort(n.ClientAddr())
	to, secure := connectCommand(tlsSettings, host, port)
	if n.ClientAddr().Network() == "unix" {
		to = "nc -U " + n.ClientAddr().String()
	}
	try := `printf 'set k 0 0 5\r\nhello\r\nget k\r\nquit\r\n' | ` + to
	if !isText {
		log.Info("ready for memcached clients", "listen", n.ClientAddr().String(), "try", try)
		return
	}
	app.PrintErr("\n  Connect with any memcached client, or try\n    %s\n", try)
	if n.RedisAddr() != nil {
		app.PrintErr("  Connect with a Redis client, or try\n    %s\n", formatRedisCommand(tlsSettings, n.RedisAddr()))
	}
	if n.HTTPAddr() != nil {
		host, port := localHostPort(n.HTTPAddr())
		app.PrintErr("  Check its health with\n    unkai status --http %s%s\n", net.JoinHostPort(host, port), secure)
	}
	app.PrintErr("  Stop with Ctrl-C\n\n")
}

func formatRedisCommand(s *certs.Settings, addr net.Addr) string {
	host, port := localHostPort(addr)
	command := "redis-cli -h " + host + " -p " + port
	if s.Cert != "" && !s.AllowsPlaintext(certs.PortClients) {
		command += " --tls --cacert " + cmp.Or(s.CA, "FILE")
	}
	return command + " ping"
}

// connectCommand returns a shell command that connects to a server with these settings, and the flag that
// unkai commands need for it.
func connectCommand(s *certs.Settings, host, port string) (connect, flag string) {
	ca := cmp.Or(s.CA, "FILE")
	connect = "curl -s telnet://" + net.JoinHostPort(host, port)
	if s.Cert != "" && !s.AllowsPlaintext(certs.PortClients) {
		connect = "openssl s_client -quiet -CAfile " + ca + " -connect " + net.JoinHostPort(host, port)
	}
	if s.Cert != "" && !s.AllowsPlaintext(certs.PortHTTP) {
		flag = " --tls-ca " + ca
	}
	return connect, flag
}

// warnAboutOpenPorts logs a warning for each port that other machines can use without
// authentication.
func warnAboutOpenPorts(log *slog.Logger, cfg *serverconfig.Shared, n command.Server) {
	guard, isGuarded := n.(interface{ ServesAnonymousHosts() bool })
	if isGuarded && !guard.ServesAnonymousHosts() {
		return
	}
	const closes = "run 'unkai user add' and then 'unkai user require'"
	for _, addr := range []string{cfg.Listen, cfg.Redis.Listen} {
		isTCP := addr != "" && !strings.Contains(addr, "/")
		if isTCP && !adminclient.IsLoopback(addr) {
			log.Warn("authentication is off: anyone who can reach this address can read and write all keys",
				"listen", addr, "hint", closes)
		}
	}
	if cfg.HTTP != "" && !adminclient.IsLoopback(cfg.HTTP) {
		log.Warn("authentication is off: anyone who can reach this address can read and write keys, read profiles and remove nodes",
			"http", cfg.HTTP, "hint", closes)
	}
}

// localHostPort returns the address at which a local client reaches a listener. It maps a wildcard
// address to loopback.
func localHostPort(a net.Addr) (host, port string) {
	host, port, err := net.SplitHostPort(command.ReplaceWildcard(a.String()))
	if err != nil {
		return a.String(), ""
	}
	return host, port
}
