package bulkcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"reflect"
	"regexp"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/base/setting"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/errcode"
)

const (
	// backupRetryTimeout is how long a backup retries without progress. It allows for the restart of a
	// node, but ends an unattended backup during a lasting outage.
	backupRetryTimeout = time.Minute
	// backupGapTimeout is how long a backup waits for unavailable keys. It then skips them and records their range
	// as a [backup.Gap]. The timeout outlasts a failover or a quick restart.
	backupGapTimeout = 10 * time.Second
)

func newBackupCommand(app *command.App) *cobra.Command {
	var b backupOptions
	var cmd *cobra.Command
	cmd = command.NewAdmin(app, &cobra.Command{
		Use:   "backup DIR",
		Short: "Create or update an online backup",
		Long: `Copy the cluster's keys, namespaces, indexes, users and settings to a directory
while the cluster runs. Each key is saved as it was at some time during the
backup. If DIR is -, the backup goes to standard output as one stream.

If DIR already has a backup, the command compares its files with the cluster,
and fetches only what differs. The result equals a full backup, and replaces the
previous version in one step. Run the same command to resume an interrupted run.

--keep N keeps earlier versions. The command updates DIR/current, saves it as
DIR/TIME if it is complete, and then deletes all but the last N of those. They
share unchanged files. Backups of another cluster are never deleted.

If many keys of a namespace have vanished, the command warns and holds the
previous backup as DIR/TIME until you pass --release. It ignores expired keys
and caches. Pass --allow-shrink if you have deleted the keys on purpose.

If buckets are unavailable, the command saves all others and names the rest. DIR
keeps its earlier data of those buckets, and of buckets that 'unkai recover' has
reported as suspect or lost.

The command requires the backup or operate permission. A backup contains
password hashes and is not encrypted. The exit code is 1 if it is incomplete.`,
		Example: `  unkai backup /backup/unkai --keep 7
  unkai backup /backup/unkai --list
  unkai backup /backup/carts --prefix cart: --throttle 20MiB
  (set -o pipefail; umask 077; unkai backup - | zstd > unkai-$(date +%s).zst)`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, opts *command.Options, args []string) error {
		b.Options = opts
		b.path = args[0]
		if opts.Sources["keep"] != "" && b.keep < 1 {
			return command.UsageError(opts.Sources.AddSource(setting.Errorf("keep", "must be at least 1")))
		}
		if cmd.Flags().Changed("release") && b.release == "" {
			return command.UsageErrorf("release: must be the name of a backup, as --list shows it")
		}
		switch {
		case !b.list && b.release == "":
			return runBackup(ctx, app, &b)
		case cmd.Flags().Changed("keep"): // A scheduled job would otherwise stop taking backups
			return command.UsageErrorf("keep: cannot be used with --list or --release, which take no backup")
		}
		return manageSeries(app, &b)
	})
	cmd.Flags().IntVar(&b.keep, "keep", 0, "keep this many complete backups in DIR, named by their times")
	cmd.Flags().StringVar(&b.prefix, "prefix", "", "back up only keys with this prefix")
	cmd.Flags().Var(&b.throttle, "throttle", "maximum bytes to read per second, such as 20MiB")
	cmd.Flags().BoolVar(&b.list, "list", false, "only list the kept and held backups in DIR")
	cmd.Flags().StringVar(&b.release, "release", "", "only end the hold of the backup with this `name`")
	cmd.Flags().BoolVar(&b.allowShrink, "allow-shrink", false, "hold no backup, even if many keys have vanished")
	command.MarkCommandLineOnly(cmd.Flags(), "list", "release", "allow-shrink")
	return cmd
}

type backupOptions struct {
	*command.Options
	path, prefix string
	throttle     command.ByteSize
	keep         int // 0 without --keep
	list         bool
	allowShrink  bool
	release      string
}

// formatPrefix returns a summary line for --prefix.
func formatPrefix(prefix string) string {
	if prefix == "" {
		return ""
	}
	return fmt.Sprintf("only keys with prefix %q\n", prefix)
}

// rejectPrefixVariable fails if the prefix comes from the environment, where it may be meant for a gateway. Using it
// would skip most keys, and ignoring it could overwrite too many.
func rejectPrefixVariable(opts *command.Options) error {
	if opts.Sources.Precedence("prefix") != command.FromEnv {
		return nil
	}
	return command.UsageErrorf("prefix: pass --prefix to select some keys, or unset UNKAI_PREFIX to select all")
}

// remotePath matches URLs and scp targets.
var remotePath = regexp.MustCompile(`^[^/]+:/|^[^/@:]+@[^/:]+:|^(s3|gs):`)

// BackupSummary is the JSON summary of a backup. Its JSON names are stable.
type BackupSummary struct {
	Keys    int64   `json:"keys"`  // read from the cluster; an update skips unchanged keys
	Bytes   int64   `json:"bytes"` // of those keys
	Seconds float64 `json:"seconds"`
	Prefix  string  `json:"prefix,omitempty"`
	// These compare the directory before and after the run.
	PreviousKeys int64 `json:"previous_keys"`
	TotalKeys    int64 `json:"total_keys"`
	ChangedKeys  int64 `json:"changed_keys"`
	RemovedKeys  int64 `json:"removed_keys"`
	LostMostKeys bool  `json:"lost_most_keys,omitempty"` // Too many keys have vanished; see backup.Loss
	// SavedAs and Deleted are the snapshots that --keep created and deleted.
	SavedAs string   `json:"saved_as,omitempty"`
	Deleted []string `json:"deleted,omitempty"`
	// Held lists the snapshots that wait for --release, because many keys were gone afterwards.
	Held []string `json:"held,omitempty"`
	// Damaged lists the earlier snapshots that still have a file in Repaired.
	Damaged []backup.DamagedSnapshot `json:"damaged,omitempty"`
	// Repaired lists the corrupt files that this run replaced.
	Repaired []backup.Problem `json:"repaired,omitempty"`
	// UsersWithoutHash lists the users that a restore cannot recreate.
	UsersWithoutHash []string `json:"users_without_hash,omitempty"`
	// Gaps lists what this run could not bring up to date.
	Gaps []backup.GapGroup `json:"gaps,omitempty"`
}

func runBackup(ctx context.Context, app *command.App, b *backupOptions) error {
	if err := rejectPrefixVariable(b.Options); err != nil {
		return err
	}
	out, isFile := app.Out.(*os.File)
	switch {
	case b.path == "-" && isFile && command.IsTerminal(out):
		return command.UsageErrorf("standard output is a terminal: redirect it, or name a directory")
	case b.path == "-" && b.JSON:
		return command.UsageErrorf("json: cannot be used with -, because the backup goes to standard output")
	case b.path == "":
		return command.UsageErrorf("the name of the directory is empty")
	case b.path == "-" && b.keep > 0:
		return command.UsageErrorf("keep: cannot be used with -, because it needs a directory")
	case remotePath.MatchString(b.path):
		return command.UsageErrorf(
			"%q is not a local directory: pipe 'unkai backup -' to an upload command, such as 'aws s3 cp - URL'. For a local directory of that name, start the path with ./",
			b.path)
	}
	ctx, interrupted, release := app.WithSignals(ctx)
	defer release()
	from, err := newBackupSource(ctx, b.Client, int64(b.throttle))
	if err != nil {
		return err
	}
	settings, err := readSettings(ctx, b.Client, from)
	if err != nil {
		return err
	}
	if b.path == "-" {
		err = writeStream(ctx, app, b, from, settings)
	} else {
		settings, err = writeDirectory(ctx, app, b, from, settings)
	}
	switch {
	case err == nil:
		err = errors.Join(checkGaps("backup", from), checkSettings(settings))
		if err == nil && b.prefix == "" {
			recordBackup(ctx, app, b.Client, from.Nodes)
		}
	case ctx.Err() != nil && b.path == "-":
		return interrupted("interrupted: the stream is incomplete")
	case ctx.Err() != nil:
		return interrupted("interrupted: run the same command to resume")
	}
	return err
}

// recordBackup reports a completed backup to the first node that accepts the report, which notifies
// the others. The backup is valid even if that fails.
func recordBackup(ctx context.Context, app *command.App, client adminclient.Client, nodes []string) {
	ctx, cancel := context.WithTimeout(ctx, adminclient.ChangeTimeout)
	defer cancel()
	var firstErr error
	for _, address := range nodes {
		_, _, err := adminclient.RecordBackup.Post(ctx, client.At(address), struct{}{})
		if err == nil {
			return
		}
		firstErr = cmp.Or(firstErr, err)
	}
	app.PrintNote("the backup is complete, but the backup age metric was not updated: %v", firstErr)
}

// writeStream writes the backup to standard output.
func writeStream(
	ctx context.Context, app *command.App, b *backupOptions, from *backup.Source, settings *backup.Settings,
) error {
	if out, ok := app.Out.(*os.File); ok { // the shell usually creates a file that all users can read
		if info, err := out.Stat(); err == nil && info.Mode().IsRegular() && info.Mode().Perm()&0o077 != 0 {
			if err := out.Chmod(0o600); err != nil {
				app.PrintNote("other users may be able to read the backup: %v", err)
			}
		}
	}
	app.PrintErr("%s", formatPrefix(b.prefix))
	if err := from.WriteStream(ctx, app.Out, []byte(b.prefix), settings); err != nil {
		return err
	}
	app.PrintErr("%s in total\n", humanize.Plural(from.StreamedKeys(), "key"))
	// A stream starts with its settings, so they cannot be replaced now. Fail if they have changed during the backup.
	// If they may have been outdated from the start, the caller reports that instead.
	fresh, err := rereadSettings(ctx, b.Client, from, settings)
	if err != nil || settings.MayBeOutdated {
		return err
	}
	if fresh.MayBeOutdated {
		return checkSettings(fresh)
	}
	fresh.Throttle, fresh.AutoReplace = settings.Throttle, settings.AutoReplace // They affect neither keys nor logins
	fresh.Epoch, fresh.Flushes = settings.Epoch, settings.Flushes               // A restore does not recreate these
	if !reflect.DeepEqual(fresh, settings) {
		return errors.New("the stream starts with settings that have changed since: repeat the backup")
	}
	return nil
}

// writeDirectory updates a backup directory or, with --keep, a [backup.Series], and prints a summary. It
// returns the settings that it has saved.
func writeDirectory(
	ctx context.Context, app *command.App, b *backupOptions, from *backup.Source, settings *backup.Settings,
) (_ *backup.Settings, err error) {
	var series *backup.Series
	var to *backup.Directory
	if b.keep == 0 {
		to, err = backup.Open(b.path, true /* write */)
	} else {
		series, err = backup.OpenSeries(b.path)
		if err != nil {
			return nil, err
		}
		defer func() { err = errors.Join(err, series.Close()) }()
		to, err = series.OpenCurrent(from.Cluster)
	}
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, to.Close()) }()
	run := &backup.Updater{
		PinsBeforeLoss: !b.allowShrink,
		Source:         from,
		Dir:            to,
		Prefix:         []byte(b.prefix),
		Workers:        from.Concurrency(),
		Settings:       settings,
		ReadSettings: func(ctx context.Context) (*backup.Settings, error) {
			return rereadSettings(ctx, b.Client, from, settings)
		},
	}
	summary, err := updateDirectory(ctx, app, run)
	if err != nil {
		return nil, err
	}
	for _, l := range run.Losses {
		printWarning(app, formatLoss(l))
	}
	err = keepBackups(app, series, to, b.keep, summary)
	err = errors.Join(err, findSharedDamage(ctx, app, b.path, summary))
	text := formatBackupSummary(summary) + formatPrefix(b.prefix) + formatClusterSettings(run.Settings)
	err = errors.Join(err, app.PrintResult(b.JSON, summary, text))
	if err != nil && summary.SavedAs != "" {
		err = errors.Join(err, command.ErrAfterSave) // With --keep, each repetition would delete an earlier backup
	}
	return run.Settings, err
}

func formatBackupSummary(s *BackupSummary) string {
	text := fmt.Sprintf("%s read, %s, in %s\n",
		humanize.Plural(s.Keys, "key"), humanize.Bytes(s.Bytes), render.Duration(s.Seconds))
	text += fmt.Sprintf("%s in total, %d changed, %d removed\n",
		humanize.Plural(s.TotalKeys, "key"), s.ChangedKeys, s.RemovedKeys)
	if s.SavedAs != "" {
		text += "saved as " + s.SavedAs + "\n"
	}
	for _, path := range s.Deleted {
		text += "deleted " + path + "\n"
	}
	return text
}

func formatLoss(l *backup.Loss) string {
	keys := "keys without a TTL"
	if l.HasTTL {
		keys = "unexpired keys with a TTL"
	}
	if l.Namespace != "" {
		keys += fmt.Sprintf(" in namespace %q", l.Namespace)
	}
	text := fmt.Sprintf("%d of %d %s have vanished since the previous backup", l.Vanished, l.Expected, keys)
	if l.Flushed > 0 {
		text += " (after a flush)"
	} else if l.EarlierShrinkage > 0 {
		text += fmt.Sprintf(" (and %d before it)", l.EarlierShrinkage)
	}
	return text
}

// updateDirectory runs the update, shows its progress, and reports the corrupt files that it found.
func updateDirectory(ctx context.Context, app *command.App, run *backup.Updater) (_ *BackupSummary, err error) {
	start, done := time.Now(), make(chan error, 1)
	go func() { done <- run.Update(ctx) }()
	for waiting := true; waiting; {
		select {
		case err = <-done:
			waiting = false
		case <-time.After(adminclient.PollInterval):
			app.ShowProgress(formatBackupProgress(run, time.Since(start)))
		}
	}
	app.ShowProgress("")
	// The directory has a backup of another cluster or prefix, so the advice to resume does not apply.
	if mismatch := new(backup.MismatchError); errors.As(err, &mismatch) {
		return nil, err
	}
	if errors.Is(err, backup.ErrTooManyPins) {
		return nil, fmt.Errorf("%s, but %w\nthe backup is unchanged: pass those of --list that you do not need "+
			"to --release, or accept the loss with --allow-shrink", formatLoss(run.Losses[0]), err)
	}
	if errors.Is(err, backup.ErrKeysMoved) {
		return nil, fmt.Errorf("%w\nthe directory is unchanged; to save the available keys, use a new directory\n%w",
			err, checkGaps("backup", run.Source))
	}
	if err != nil {
		return nil, fmt.Errorf("%w\nthe backup did not finish: run the same command to resume", err)
	}
	_, _, keys, bytes := run.Progress()
	counts := run.KeyCounts()
	summary := &BackupSummary{
		Keys:             keys,
		Bytes:            bytes,
		Seconds:          time.Since(start).Seconds(),
		Prefix:           string(run.Prefix),
		PreviousKeys:     counts.Previous,
		TotalKeys:        counts.Total,
		ChangedKeys:      counts.Changed,
		RemovedKeys:      counts.Removed,
		LostMostKeys:     len(run.Losses) > 0,
		Repaired:         run.Repaired,
		UsersWithoutHash: run.Settings.UsersWithoutHash(),
		Gaps:             run.Gaps.Groups(),
	}
	for _, p := range run.Unrepaired {
		app.PrintNote("%s; its part was not updated, because it may hold the last copy of some keys", p)
	}
	for _, p := range summary.Repaired {
		app.PrintErr("%s\n", render.Wrap("repaired "+p.String(), "  "))
	}
	return summary, nil
}

func formatBackupProgress(r *backup.Updater, took time.Duration) string {
	done, parts, keys, bytes := r.Progress()
	text := fmt.Sprintf("%d keys, %s per second", keys, humanize.Bytes(int64(float64(bytes)/took.Seconds())))
	return render.Progress(float64(done)/float64(max(1, parts)), text, took)
}

// newBackupSource returns a backup source that uses the node of client and the nodes that it knows.
func newBackupSource(ctx context.Context, client adminclient.Client, throttle int64) (*backup.Source, error) {
	all, _, err := client.Nodes(ctx)
	if code := errcode.Of(err); code == errcode.PermissionDenied || code == errcode.Unauthenticated {
		// Request the keys too. That denial names the permission that the command needs, and is audited.
		body, denial := client.OpenBackup(ctx, &backup.Request{})
		if denial != nil {
			return nil, denial
		}
		err = errors.Join(err, body.Close())
	}
	if err != nil {
		return nil, err
	}
	status, _, err := client.Status(ctx)
	if err != nil {
		return nil, err
	}
	s := &backup.Source{
		Cluster:      all.Cluster,
		Parts:        backup.PartCount(all.Buckets),
		Nodes:        adminclient.Addresses(client.Address, all.Nodes),
		RetryTimeout: backupRetryTimeout,
		GapTimeout:   backupGapTimeout,
		Limiter:      &backup.RateLimiter{Rate: throttle},
		DataLoss:     listDataLoss(status.DataLoss, all.Buckets),
	}
	if status.Clock != nil {
		s.ClockOffset = time.Until(time.UnixMilli(status.Clock.Time))
	}
	if client.Login != nil && client.Login.IsSingleNode() { // no other node accepts it
		s.Nodes = s.Nodes[:1]
	}
	s.Send = func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
		return client.At(node).OpenBackup(ctx, q)
	}
	s.MeasureDistances(ctx, func(ctx context.Context, node string) error {
		r, err := client.At(node).CheckReady(ctx)
		if err == nil && r.Status != http.StatusOK {
			err = errors.New("the node is not ready")
		}
		return err
	})
	return s, nil
}
