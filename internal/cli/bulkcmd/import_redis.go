package bulkcmd

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/cli/command"
	"unkai/internal/security/certs"
	"unkai/internal/tools/migrate/follow"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/redis"
)

// otherRunAdvice omits the new run's ID, so that the operator sees what would change before confirming it.
const otherRunAdvice = "check which server is the primary, and run the command for it without --source-run"

func newImportRedisCommand(app *command.App) *cobra.Command {
	var options sourceOptions
	var check, follows bool
	var run string
	var keepPrefixes []string
	var cmd *cobra.Command
	opts := new(command.Options)
	cmd = newLoadCommand(app, opts, &cobra.Command{
		Use:   "redis ADDR",
		Short: "Import keys from a running Redis or Valkey",
		Long: `Import the strings, hashes, lists, sets and sorted sets of a running Redis or
Valkey with their TTLs. Keys of other types are counted and skipped. Without
--follow, the exit code is 1 if clients write to the source during the import.

--follow keeps copying the source's changes. If Unkai already has keys, it first
names those that it would change, and asks. To cut over, stop the application's
writes, and send SIGINT or SIGTERM. The command copies what is left, and exits
with 0 only if both sides are equal.

An import reads one run of the source: it stops if that server restarts, or if
its role or its replicas change. --yes accepts the changes of --follow only with
--source-run, so that a repeated command cannot copy a loss of data.

--check imports nothing and needs no cluster. From the source's statistics and a
sample of its keys, it lists what Unkai would refuse and the flags that you
need. It exits with 1 if Unkai would refuse something despite those flags, if
--follow would fail, or if it cannot tell, as for scripts.

ADDR is HOST:PORT or redis://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]; rediss://
selects TLS. All databases are imported unless the URL names one. For a Redis
Cluster, import each primary; each of those runs exits with 1.

The --source-* flags apply to Redis. --login and --tls-* apply to Unkai. If
Redis has only a password, write default:PASSWORD in the --source-login file.` +
			liveImportHelp + importHelpFooter,
		Example: `  unkai import redis 10.0.0.9:6379 --check
  unkai import redis 10.0.0.9:6379 --follow
  unkai import redis redis://10.0.0.9/2 --print | head
  unkai import redis rediss://old:6380 --source-login old.login`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, cfg *loader.Config, args []string) (recordSource, error) {
		address := hidePassword(args[0])
		isDump, err := callInterruptibly(ctx, func() (bool, error) { return isRedisDump(address), nil })
		if err != nil {
			return nil, err
		}
		if isDump {
			return nil, explainRedisDump(app, address)
		}
		source, err := callInterruptibly(ctx, func() (redis.Source, error) { return options.describeRedis(address) })
		if err != nil {
			return nil, command.UsageError(err)
		}
		source.Run = run
		if follows { // newLoadCommand expects no source with --follow
			limiter := &backup.RateLimiter{Rate: int64(*cmd.Flag("throttle").Value.(*command.ByteSize))}
			return nil, followRedis(ctx, app, opts, follow.Config{
				Source: source, Target: *cfg, KeepPrefixes: keepPrefixes, Limiter: limiter,
			})
		}
		r, err := redis.Open(ctx, source)
		if err != nil {
			return nil, explainRedisError(source.Addr, err)
		}
		if check { // newLoadCommand expects no source with --check
			defer r.Close()
			return nil, printAssessment(ctx, app, r, source.Addr, opts.JSON)
		}
		return redisSource{r}, nil
	})
	options.bind(cmd, "Redis")
	cmd.Flags().BoolVar(&check, "check", false, "report whether the source's clients can switch, and store nothing")
	cmd.Flags().BoolVar(&follows, "follow", false, "keep copying changes until SIGINT or SIGTERM starts the cutover")
	cmd.Flags().StringArrayVar(&keepPrefixes, "keep-extra", nil,
		"with --follow, leave another application's keys with this `prefix` alone; repeatable")
	cmd.Flags().StringVar(&run, "source-run", "", "read only the source's run with this `ID`, which --check prints")
	cmd.Flags().Bool("allow-shrink", false, "no effect")
	_ = cmd.Flags().MarkDeprecated("allow-shrink", "use --source-run") // The flag exists
	command.MarkCommandLineOnly(cmd.Flags(), "follow", "keep-extra", "source-run", "allow-shrink")
	return cmd
}

// describeRedis combines an address or URL with the flags, which take precedence.
func (o *sourceOptions) describeRedis(address string) (redis.Source, error) {
	source, err := redis.ParseSource(address)
	if err != nil {
		return source, err
	}
	access, err := o.loadConfig()
	if access.TLS != nil {
		source.TLS = access.TLS
	}
	if access.Username != "" {
		source.Username = access.Username
		source.Password = access.Password
	}
	return source, err
}

// isRedisDump reports whether path has the name or the signature of an RDB file.
func isRedisDump(path string) bool {
	if strings.EqualFold(filepath.Ext(path), ".rdb") && !strings.ContainsAny(path, ":@") { // A URL may hold a password
		return true
	}
	f, err := os.Open(path)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	start, _ := io.ReadAll(io.LimitReader(f, 6)) // An unreadable file has no signature
	return string(start) == "REDIS0" || string(start) == "VALKEY"
}

// explainRedisDump prints the commands separately, because each line of an error gets a prefix.
func explainRedisDump(app *command.App, path string) error {
	app.PrintErr("Load the file into a local server, and import from there:\n"+
		"  valkey-server --bind 127.0.0.1 --port 6390 --save '' \\\n    --dir %q --dbfilename %q &\n"+
		"  unkai import redis 127.0.0.1:6390\n", filepath.Dir(path), filepath.Base(path))
	return errors.New("cannot read an RDB file directly")
}

// explainRedisError adds advice. It does not wrap err, for which the CLI might print advice about Unkai.
func explainRedisError(address string, err error) error {
	reply, _ := errors.AsType[redis.ServerError](err)
	advice := ""
	switch code, _, _ := strings.Cut(string(reply), " "); {
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no Redis is listening at %s (connection refused)", address)
	case errors.Is(err, redis.ErrOtherRun):
		advice = "\n" + otherRunAdvice
	case errors.Is(err, redis.ErrNotFollowable): // It has its own advice
	case code == "NOAUTH", code == "WRONGPASS":
		advice = "\nPass --source-login with a file that contains NAME:PASSWORD or default:PASSWORD"
	case code == "NOPERM":
		advice = "\nThe Redis user needs the permissions " + redis.ReadPermissions
	case errors.Is(err, io.ErrUnexpectedEOF), errors.Is(err, syscall.ECONNRESET),
		errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		advice = "\nCheck the address. Pass --source-tls or --source-tls-ca FILE if, and only if, Redis uses TLS"
	}
	return fmt.Errorf("cannot import from %s: %s%s", address, explainSourceTLS(certs.ExplainError(err)), advice)
}

// redisSource is the recordSource of a running Redis.
type redisSource struct{ *redis.Reader }

func (r redisSource) UseDestination(to *loader.Loader) {
	r.ClockOffset, r.GatewayPrefix = to.Clock().Offset(), to.GatewayPrefix()
}

func (r redisSource) CountSkipped(summary *ImportSummary) { summary.addRedisReport(&r.Report) }

func (r redisSource) Close() error {
	r.Reader.Close()
	return nil
}

func (summary *ImportSummary) addRedisReport(report *redis.Report) {
	summary.Missing = report.Missing
	summary.Unselected = report.Unselected
	summary.Skipped = report.Skipped
	summary.SkippedExamples = report.Examples
	summary.Caveats = report.Caveats
}
