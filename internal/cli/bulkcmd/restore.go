package bulkcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/spf13/cobra"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/base/scratch"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/health/verdict"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/records"
	"unkai/internal/tools/restore"
)

// restoreOptions holds the flags of 'unkai restore'. The command opens the backup and restores its settings
// (package restore). It then stores the keys as an import does (import_run.go).
//
// The last three fields apply after 'unkai recover' or --give-up-lost, and select only the keys of suspect or lost
// buckets.
type restoreOptions struct {
	command.Options
	prefix                       string
	keys                         []string
	dryRun, keysOnly, allowStale bool
	keepExisting                 bool
	lostBuckets                  bool
	suspectBuckets               bool
	merge                        bool
}

func newRestoreCommand(app *command.App) *cobra.Command {
	var r restoreOptions
	var cmd *cobra.Command
	var from *restoreSource
	cmd = newLoadCommand(app, &r.Options, &cobra.Command{
		Use:   "restore BACKUP",
		Short: "Restore keys and settings from a backup",
		Long: `Restore a backup into any cluster. BACKUP is a backup directory, a file written
by 'unkai backup -', or - for standard input. In a directory of
'unkai backup --keep', the command uses the newest complete backup. If a backup
is held, you must name one, unless you pass --key. DIR/current is the newest.

The command first creates missing namespaces, indexes, users and settings, which
requires the operate permission. It never changes an existing namespace or user.
If the backed-up cluster required authentication, the target requires it before
the first key is stored.

--prefix and --key select keys, and only their namespaces and indexes are
created. The exit code is 1 if the prefix or a named key matches nothing. For
such a key, the command names the newest backup in the directory that has it.

Existing keys are kept unless you pass --overwrite, so you can repeat the
command after an interruption. The command names those that differ from the
backup, which needs the read permission, and exits with code 1. To skip that
comparison, pass --keep-existing. Expired keys are skipped.

For another cluster, the command first sorts the keys in encrypted temporary
files. They use at most half of the free space in $TMPDIR, or else in /var/tmp.

Every file is checked against the backup's manifest. If the backup is corrupt,
the command restores what is readable, names the bad files, and exits with
code 1. --dry-run runs the same checks without connecting to a cluster. In a
directory of 'unkai backup --keep', it checks every backup.

After 'unkai recover', --merge adds the keys that the suspect and lost buckets
lack, and replaces the values and TTLs that are older than the backup's. It
keeps settings, and the writes, deletes and flushes that follow the backup. A
deleted key returns only if no survivor has its tombstone. If it is unknown
which value or TTL is newer, the command keeps the cluster's and exits with
code 1, unless you add --overwrite. It also names the other skipped keys whose
state in the backup may be newer, and exits with code 1.`,
		Example: `  unkai restore /backup/unkai --dry-run
  unkai restore /backup/unkai --http 10.0.0.1:11080 --login ops.login
  unkai restore /backup/unkai --prefix cart: --overwrite
  unkai restore /backup/unkai --key user:1 --overwrite
  unkai restore /backup/unkai --merge
  zstdcat unkai.zst | unkai restore -`,
		Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, cfg *loader.Config, args []string) (_ recordSource, err error) {
		from, err = startRestore(ctx, app, cmd, &r, cfg, args[0])
		if from == nil { // A nil pointer would not be a nil recordSource
			return nil, err
		}
		return from, nil
	})
	f := cmd.Flags()
	f.StringVar(&r.prefix, "prefix", "", "restore only keys with this prefix")
	f.StringArrayVar(&r.keys, "key", nil, "restore only this `key`; repeat it for several keys")
	f.BoolVar(&r.keepExisting, "keep-existing", false, "accept existing keys that differ from the backup")
	command.MarkCommandLineOnly(f, "key", "keep-existing")
	f.BoolVar(&r.dryRun, "dry-run", false, "check the backup and store nothing")
	f.BoolVar(&r.keysOnly, "keys-only", false, "skip namespaces, indexes, users and settings")
	f.BoolVar(&r.allowStale, "allow-stale", false,
		"also use files whose later changes are lost; this\nmay restore old values and deleted keys")
	f.BoolVar(&r.merge, "merge", false, "restore what a recovery has lost")
	f.BoolVar(&r.lostBuckets, "lost-buckets", false, "only add the missing keys of lost buckets")
	f.BoolVar(&r.suspectBuckets, "suspect-buckets", false, "only add the missing keys of suspect buckets")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if err := run(cmd, args); err != nil || from == nil || from.merger == nil {
			return err
		}
		coversAllKeys := r.prefix == "" && len(r.keys) == 0 && len(from.Prefix) == 0 && !isPrinting(cmd)
		// Finish fails if some keys need the operator's decision. It records a complete merge in the cluster.
		err := from.merger.Finish(cmd.Context(), coversAllKeys)
		if err == nil && coversAllKeys {
			advice := verdict.AdviseAfterLoss(&api.DataLoss{BackupMerged: true})
			nextStep := command.CheckNextStep(cmd.Context(), &r.Options, advice)
			app.PrintErr("%s", render.NextStep(nextStep))
		}
		return err
	}
	return cmd
}

// startRestore opens a backup and restores its settings. The caller stores the keys. A dry run returns no source.
func startRestore(
	ctx context.Context, app *command.App, cmd *cobra.Command, r *restoreOptions, cfg *loader.Config, path string,
) (*restoreSource, error) {
	if err := rejectPrefixVariable(&r.Options); err != nil {
		return nil, err
	}
	// If the directory has a held backup, the operator must choose one, except with --dry-run or --key.
	from, err := openBackup(ctx, app, path, !r.dryRun && len(r.keys) == 0)
	if err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, errors.Join(errors.New("the backup was not read"), from.Close())
	}
	from.keys, from.AllowStale = newKeySelection(r.prefix, r.keys), r.allowStale
	app.PrintErr("%s", formatPrefix(r.prefix))
	printBackupNotes(app, from.Iterator)
	from.OnGap = from.recordGap
	from.findMissing = func() error { return findInOtherBackups(ctx, app, from) }
	from.read = func() (*records.Record, error) { return from.readBackup(ctx) }
	if r.merge || r.lostBuckets || r.suspectBuckets {
		if err := from.selectDamagedBuckets(ctx, app, r, cfg); err != nil {
			return nil, errors.Join(err, from.Close())
		}
	}
	// from.selected is set if the restore only fills the buckets that a recovery has damaged. It then neither reports
	// the existing keys that differ from the backup (Compares), nor restores settings.
	cfg.Compares = !r.keepExisting && from.selected == nil
	if r.keysOnly || from.selected != nil {
		from.Settings = nil
	}
	switch {
	case r.dryRun:
		return nil, errors.Join(checkBackup(ctx, app, from, r.JSON), from.Close())
	case isPrinting(cmd): // --print stores nothing
	case from.merger != nil:
		if err := from.merger.Start(ctx, from.KeysReadAt); err != nil {
			return nil, errors.Join(err, from.Close())
		}
	case from.Settings != nil:
		from.target = newRestoreTarget(app, r, cfg)
		if err := from.target.RestoreSettings(ctx, from.Iterator); err != nil {
			return nil, errors.Join(err, errors.New("no keys were restored: fix the cause and repeat the command, or pass --keys-only to skip the settings"), from.Close())
		}
	}
	if !isPrinting(cmd) && from.selected == nil {
		from.sortForTarget(ctx, app, cfg)
	}
	return from, nil
}

// sortForTarget makes the source return the keys in the order in which the target stores them. The keys keep their
// order if the endpoints are gateways, which have no routing table.
func (b *restoreSource) sortForTarget(ctx context.Context, app *command.App, cfg *loader.Config) {
	table := loader.FindRoutes(ctx, cfg)
	// The seed of the key hash is the cluster's ID. A backup already has the order of its own cluster.
	if table == nil || fmt.Sprintf("%016x", table.Seed) == b.Cluster {
		return
	}
	unsorted, lastProgress := b.read, time.Now()
	next := func() (*records.Record, error) {
		if time.Since(lastProgress) > importProgressInterval {
			lastProgress = time.Now()
			_, read := b.sorter.Progress()
			app.ShowProgress(fmt.Sprintf("sorting the keys for this cluster: %d read", read))
		}
		return unsorted()
	}
	b.sorter = restore.NewSorter(next, table, scratch.Dir(), func(note string) {
		app.ShowProgress("")
		app.PrintNote("%s", note)
	})
	b.read = func() (*records.Record, error) { return b.sorter.Read(ctx) }
}

func isPrinting(cmd *cobra.Command) bool { return cmd.Flag("print").Value.String() == "true" }

func newRestoreTarget(app *command.App, r *restoreOptions, cfg *loader.Config) *restore.Target {
	target := &restore.Target{
		Loader: cfg,
		Client: r.Client,
		Prefix: r.prefix,
		Keys:   r.keys,
		Report: func(line string) { app.PrintErr("%s\n", render.Wrap(line, "  ")) },
	}
	// UNKAI_HTTP may still name the backed-up cluster, while --endpoint names the target. If the endpoint has the
	// higher precedence and the HTTP address does not work for it, the restore asks the endpoint for another one.
	target.AddressIsOptional = r.Sources["http"] != "" &&
		r.Sources.Precedence("http") < r.Sources.Precedence("endpoint")
	return target
}

// selectDamagedBuckets applies --merge, --lost-buckets and --suspect-buckets.
func (b *restoreSource) selectDamagedBuckets(
	ctx context.Context, app *command.App, r *restoreOptions, cfg *loader.Config,
) error {
	switch {
	case r.merge && (r.lostBuckets || r.suspectBuckets):
		return command.UsageErrorf("merge: already includes --lost-buckets and --suspect-buckets")
	case cfg.Overwrite && !r.merge:
		return command.UsageError(
			errors.New("overwrite: cannot be used with --lost-buckets or --suspect-buckets, because it would replace newer values; use --merge"),
		)
	}
	target := newRestoreTarget(app, r, cfg)
	loss, err := target.ReadDataLoss(ctx, b.Iterator)
	if err != nil {
		return err
	}
	var selected []int
	if r.merge || r.lostBuckets {
		selected = append(selected, loss.Lost...)
		app.PrintErr("selected %s\n", humanize.Plural(len(loss.Lost), "lost bucket"))
	}
	switch suspect := humanize.Plural(len(loss.Suspect), "suspect bucket"); {
	case r.merge || r.suspectBuckets:
		selected = append(selected, loss.Suspect...)
		app.PrintErr("selected %s\n", suspect)
	case len(selected) == 0:
		return fmt.Errorf("no bucket is lost, but %s may lack keys: use --merge instead of --lost-buckets", suspect)
	case len(loss.Suspect) > 0:
		app.PrintNote("not filling %s; see --merge", suspect)
	}
	b.selected = new(backup.BucketRanges(selected, loss.Buckets))
	b.placement = loss.Placement
	if r.merge {
		b.merger = &restore.Merger{Target: target, Loss: loss.DataLoss, Next: b.read, PreferBackup: cfg.Overwrite}
		b.merger.Epochs = b.Epochs
		b.read = func() (*records.Record, error) { return b.merger.Read(ctx) }
		cfg.OnDeleted = b.merger.RecordDeleted
		cfg.Overwrite = false // Each record names the value that it may replace.
	}
	return nil
}

// openBackup opens a stream, a backup directory or a series. With mustChoose, it fails if the directory has a held
// backup, because the newest backup may then lack the keys that the operator wants.
func openBackup(ctx context.Context, app *command.App, path string, mustChoose bool) (*restoreSource, error) {
	if path == "-" {
		if in, ok := app.In.(*os.File); ok && command.IsTerminal(in) {
			return nil, command.UsageErrorf(
				"standard input is a terminal: pipe a backup into the command, or name a file or directory")
		}
		in := &interruptibleReader{ctx: ctx, in: app.In}
		return &restoreSource{Iterator: backup.NewStreamIterator("standard input", in), path: "standard input"}, nil
	}
	info, err := os.Stat(path)
	switch {
	case errors.Is(err, fs.ErrNotExist) && remotePath.MatchString(path):
		return nil, command.UsageErrorf(
			"%q is not a local path: pipe a download command, such as 'aws s3 cp URL -', into 'unkai restore -'",
			path)
	case errors.Is(err, fs.ErrNotExist) && filepath.Base(path) == backup.CurrentName:
		// A directory without --keep has no "current" subdirectory. DIR/current then selects the backup in DIR itself,
		// instead of one of its held backups.
		it, err := backup.OpenIterator(filepath.Dir(filepath.Clean(path)))
		return &restoreSource{Iterator: it, path: path}, err
	case err != nil:
		return nil, err
	case info.IsDir():
		from, err := openBackupDirectory(app, path)
		if err != nil {
			return nil, err
		}
		if err := checkPins(app, from, mustChoose); err != nil {
			return nil, errors.Join(err, from.Close())
		}
		return from, nil
	}
	f, err := callInterruptibly(ctx, func() (*os.File, error) { return os.Open(path) })
	if err != nil {
		return nil, err
	}
	in := &interruptibleReader{ctx: ctx, in: f}
	return &restoreSource{Iterator: backup.NewStreamIterator(path, in), path: path, file: f}, nil
}

// openBackupDirectory opens a backup, or the newest snapshot of a series.
func openBackupDirectory(app *command.App, path string) (*restoreSource, error) {
	it, err := backup.OpenIterator(path)
	if err == nil {
		return &restoreSource{Iterator: it, path: path, dir: path}, nil
	}
	newest, findErr := chooseSnapshot(app, path)
	if newest == "" {
		return nil, cmp.Or(findErr, err)
	}
	if it, err = backup.OpenIterator(newest); err != nil {
		return nil, err
	}
	return &restoreSource{Iterator: it, path: newest, dir: path}, nil
}

func printBackupNotes(app *command.App, c *backup.Iterator) {
	if len(c.Prefix) > 0 {
		app.PrintNote("this backup contains only keys with prefix %q", c.Prefix)
	}
	if c.Interrupted {
		app.PrintNote("the last run of 'unkai backup' did not finish, so keys may be from an earlier run")
	}
	if c.Cluster != "" && (c.Settings == nil || c.Settings.ManifestLost) {
		app.PrintNote(
			"no namespaces, indexes or users can be read from this backup; backups by older releases do not contain them")
	}
	for _, name := range c.Ignored {
		app.PrintNote("ignoring %s, which the manifest does not list", name)
	}
}

// restoreSource is the recordSource of a restore: the selected keys of a backup.
type restoreSource struct {
	*backup.Iterator
	path   string
	dir    string // the directory that the operator has named, which may contain other backups; "" for a stream
	keys   *keySelection
	file   *os.File        // of a saved stream
	target *restore.Target // nil if no settings are restored

	selected  *backup.Ranges     // the buckets to fill after a recovery; nil for all keys
	placement *restore.Placement // set with selected
	merger    *restore.Merger    // nil without --merge
	sorter    *restore.Sorter    // nil if the keys keep the backup's order
	// read returns the next record. Records pass from readBackup through either the merger or the sorter, never both.
	read func() (*records.Record, error)

	findMissing func() error // findInOtherBackups

	hasEnded   bool                    // the last key was read
	corruption *backup.CorruptionError // set at the end of a corrupt backup
	gaps       backup.GapReport        // the selected ranges that the backup lacks
	unmatched  error                   // what --prefix or --key has not restored
	unselected int64                   // The matching keys that were skipped for their bucket
}

// recordGap records a [backup.Gap] that affects the restored keys. When the restore fills suspect or lost buckets,
// recordGap ignores a [backup.Gap] for which the backup has earlier data, because that is the data to restore.
func (b *restoreSource) recordGap(g *backup.Gap) {
	switch {
	case b.selected != nil && g.HasEarlierData:
	// A gap outside the selected buckets does not matter, unless a change of --hash-tags has moved keys between
	// buckets since the backup.
	case b.selected != nil && !b.placement.HasChanged && !b.selected.Contains(g.First):
	case g.Cause == backup.GapUnreadableKey && !b.keys.mayContain(g.Key):
	default:
		b.gaps.Add(g)
	}
}

// Read implements recordSource.
func (b *restoreSource) Read() (*records.Record, error) { return b.read() }

// readBackup leaves corruption for Close to report, so that all readable keys are stored.
func (b *restoreSource) readBackup(ctx context.Context) (*records.Record, error) {
	for {
		k, err := b.Next()
		if ctx.Err() != nil { // The iterator reports an interrupted read as corruption
			return nil, ctx.Err()
		}
		if errors.As(err, &b.corruption) {
			err = io.EOF
		}
		if errors.Is(err, io.EOF) {
			b.unmatched, b.hasEnded = b.keys.check(), true
		}
		if err != nil {
			return nil, err
		}
		if !b.keys.take(k.Key) {
			continue
		}
		if b.selected == nil || b.selected.Contains(b.placement.Hash(k)) {
			return &records.Record{Key: k.Key, Item: k.Item, Siblings: k.Siblings}, nil
		}
		b.unselected++
	}
}

func (b *restoreSource) Progress() (done, all int64) {
	part, parts := b.Iterator.Progress()
	if b.sorter != nil {
		// Multiply the fraction of the backup that was read by the fraction of those keys that the sorter has returned.
		returned, read := b.sorter.Progress()
		return int64(part) * returned, int64(parts) * read
	}
	return int64(part), int64(parts)
}

func (b *restoreSource) CountSkipped(summary *ImportSummary) {
	summary.Gaps = b.gaps.Groups()
	if b.keys.namesKeys() && summary.Expired > 0 {
		b.unmatched = errors.Join(b.unmatched, fmt.Errorf("did not restore %s, whose expiration time has passed; "+
			"--print shows the values", humanize.Plural(summary.Expired, "named key")))
	}
	if b.keys.namesKeys() && b.unselected > 0 {
		b.unmatched = errors.Join(b.unmatched, fmt.Errorf("did not restore %s outside the selected buckets; "+
			"repeat the command with only --key", humanize.Plural(b.unselected, "named key")))
	}
	if b.merger != nil {
		summary.Existing += b.merger.Skipped // Keys that keep their values; the loader has not seen them
		summary.DeletedSinceLoss = b.merger.Deleted
	}
	if b.corruption != nil {
		summary.Problems = b.corruption.Problems
	}
}

// Close implements recordSource. It returns an error for everything that was not restored.
func (b *restoreSource) Close() error {
	errs := []error{b.Iterator.Close(), b.unmatched}
	if b.sorter != nil {
		b.sorter.Close()
	}
	if b.hasEnded {
		errs = append(errs, b.findMissing())
	}
	if b.file != nil {
		errs = append(errs, b.file.Close())
	}
	if b.target != nil {
		errs = append(errs, b.target.Finish())
	}
	if b.target != nil && b.Settings.MayBeOutdated {
		errs = append(errs, errors.New("the backup's settings may have been outdated when it was taken: "+
			"check 'unkai user list', 'unkai namespace list' and 'unkai index list'"))
	}
	if gaps := b.gaps.Groups(); len(gaps) > 0 {
		errs = append(errs, fmt.Errorf(
			"%s\n%s: the backup is incomplete, because the cluster could not supply these keys when it was taken",
			formatGaps(gaps), humanize.Printable(b.path)))
	}
	if b.corruption == nil {
		return errors.Join(errs...)
	}
	for _, p := range b.corruption.Problems {
		errs = append(errs, errors.New(humanize.Printable(p.File)+": "+humanize.Printable(p.Reason)))
	}
	if n := b.corruption.SkippedFiles; n > 0 {
		errs = append(errs, fmt.Errorf("skipped %s whose later changes are lost: --allow-stale uses such files, but may restore old values and deleted keys",
			humanize.Plural(n, "intact file")))
	}
	return errors.Join(append(errs, fmt.Errorf("%s: the backup is corrupt, so keys or settings may be missing",
		humanize.Printable(b.path)))...)
}
