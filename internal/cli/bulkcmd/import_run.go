package bulkcmd

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/records"
)

// This file runs the part that all imports and restore share. It reads records from a recordSource
// (import_source.go), passes them to package loader, and summarizes what was stored and what was skipped.

const (
	// An import skips up to maxBadLines invalid lines, and prints the first maxReportedLines of them. One
	// more invalid line stops it. That many suggest that the file has the wrong format.
	maxBadLines      = 100
	maxReportedLines = 10
	// importConnections is the number of connections that store records concurrently.
	importConnections = 16
	// importRetryTimeout is how long an import retries without any success.
	// It lets a long import continue after a failover or the restart of a node.
	importRetryTimeout = time.Minute
	// importProgressInterval keeps an import from redrawing the progress line for every record.
	importProgressInterval = 300 * time.Millisecond
)

// ImportSummary is the summary of an import. Its JSON names are stable.
type ImportSummary struct {
	loader.Counts
	Missing      int64   `json:"gone"`      // expired or deleted in the source during the import
	Deleted      int64   `json:"deleted"`   // in kumofs
	Superseded   int64   `json:"older"`     // duplicate or outdated kumofs replicas
	Mismatched   int64   `json:"unlike"`    // not kumofs records, or not matching the options
	NoPrefix     int64   `json:"no_prefix"` // Mismatched records that lack --key-prefix
	CorruptBytes int64   `json:"damaged"`   // Unreadable bytes in kumofs files
	InvalidLines int64   `json:"wrong"`     // JSON lines that could not be parsed
	Seconds      float64 `json:"seconds"`

	DeletedSinceLoss int64 `json:"deleted_since_loss,omitempty"` // Keys that restore --merge leaves deleted

	Problems []backup.Problem  `json:"problems,omitempty"` // the bad files of a backup
	Gaps     []backup.GapGroup `json:"gaps,omitempty"`     // what an incomplete backup lacks

	Unselected      int64            `json:"other_databases,omitempty"` // Redis keys outside the URL's database
	Skipped         map[string]int64 `json:"skipped,omitempty"`         // Redis keys that cannot be copied, by type
	SkippedExamples []string         `json:"skipped_examples,omitempty"`
	Caveats         []string         `json:"caveats,omitempty"` // Other reasons why a copy of a server is incomplete

	Conflicts []string `json:"different_keys,omitempty"` // The first of the keys that Different counts

	// With --follow.
	SourceRun      string  `json:"source_run,omitempty"`
	Extra          int64   `json:"extra,omitempty"`      // The keys that only Unkai has, apart from KeptExtra
	KeptExtra      int64   `json:"kept_extra,omitempty"` // The keys with a prefix of --keep-extra
	CutoverSeconds float64 `json:"cutover_seconds,omitempty"`
	CanSwitch      bool    `json:"can_switch,omitempty"`
}

// loadOptions are the flags that loadRecords needs.
type loadOptions struct {
	limiter      *backup.RateLimiter
	asJSON       bool
	yes          bool
	keepExisting bool
	ifUnchanged  bool
}

var errImportIncomplete = errors.New("some data was not imported")

// checkComplete returns an error that names the likely cause if any data was skipped.
func (summary *ImportSummary) checkComplete() error {
	var errs []error
	for _, c := range []struct {
		n     int64
		cause string
	}{
		{summary.CorruptBytes, "%d bytes are missing or corrupt: a file is probably truncated; copy it again"},
		{summary.NoPrefix, "%d records do not start with --key-prefix: it must match -k of kumo-gateway"},
		{summary.Mismatched - summary.NoPrefix, "%d records are corrupt, too large, or do not match --flags and --expire"},
		{summary.WithoutSiblings, "%d keys lost their siblings: create their always-writable namespace first"},
		{summary.WithoutTerms, "%d keys lost their index terms: the target is not Unkai, or the key has too many values"},
		{summary.WithoutExpiry, "%d keys never expire, because memcached has no dates after 2038: edit their expires"},
		{summary.Evicted, "memcached has evicted %d keys: raise its -m, and run the command again"},
	} {
		if c.n > 0 {
			errs = append(errs, fmt.Errorf(c.cause, c.n))
		}
	}
	for _, kind := range slices.Sorted(maps.Keys(summary.Skipped)) {
		errs = append(errs, fmt.Errorf("skipped %s of type %s",
			humanize.Plural(int(summary.Skipped[kind]), "key"), humanize.Printable(kind)))
	}
	for _, caveat := range summary.Caveats {
		errs = append(errs, errors.New(caveat))
	}
	if len(errs) == 0 && summary.Rejected+summary.InvalidLines == 0 {
		return nil
	}
	return errors.Join(append(errs, errImportIncomplete)...)
}

// isEndOfInput reports whether a source has no more records. An error that only wraps io.EOF is a
// broken connection or a truncated file.
func isEndOfInput(err error) bool { return err == io.EOF } //nolint:errorlint // See above

// skipInvalidLine counts and reports err if it is a line that an import skips.
func (summary *ImportSummary) skipInvalidLine(app *command.App, err error) bool {
	if _, ok := errors.AsType[*records.LineError](err); !ok || summary.InvalidLines >= maxBadLines {
		return false
	}
	summary.InvalidLines++
	if summary.InvalidLines <= maxReportedLines {
		app.ShowProgress("")
		app.PrintErr("%s\n", render.Wrap(err.Error(), "  "))
	}
	return true
}

// printRecords writes all records as JSON Lines.
func printRecords(
	ctx context.Context, app *command.App, interrupted func(string, ...any) error, from recordSource,
) error {
	w := bufio.NewWriter(app.Out)
	var line []byte
	var summary ImportSummary
	for {
		rec, err := from.Read()
		if ctx.Err() != nil {
			return errors.Join(w.Flush(), interrupted("interrupted: the output is incomplete"))
		}
		if summary.skipInvalidLine(app, err) {
			continue
		}
		if isEndOfInput(err) {
			from.CountSkipped(&summary)
			return errors.Join(w.Flush(), summary.checkComplete())
		}
		if err != nil {
			return errors.Join(w.Flush(), err)
		}
		rec.CAS = 0 // Print only what an import would store, which excludes the CAS unique
		line = records.AppendJSON(line[:0], rec)
		if _, err := w.Write(line); err != nil {
			return fmt.Errorf("write output: %w", err)
		}
	}
}

// loadRecords stores all records of a source in the cluster, and prints a summary. It returns an error if
// it has skipped any data.
func loadRecords(
	ctx context.Context, app *command.App, interrupted func(string, ...any) error, from recordSource, cfg loader.Config,
	opts loadOptions,
) error {
	cfg.Connections, cfg.RetryTimeout = importConnections, importRetryTimeout
	live, isLive := from.(liveSource)
	if isLive && !opts.yes && !cfg.Overwrite {
		err := confirmRepeatedImport(ctx, app, live, cfg)
		if ctx.Err() != nil {
			return interrupted("interrupted: nothing was stored")
		}
		if err != nil {
			return err
		}
	}
	to, err := loader.New(ctx, cfg)
	if err != nil {
		return err
	}
	if isLive {
		live.UseDestination(to)
	}
	start := time.Now()
	summary := ImportSummary{}
	err = addRecords(app, from, to, &summary, opts.limiter, func(elapsed time.Duration) string {
		return formatImportProgress(from, to.Counts(), elapsed)
	})
	if m, isMemcached := from.(*memcachedSource); isMemcached && err == nil {
		err = m.removeDeleted(to)
	}
	closeErr := to.Close()
	if err == nil || ctx.Err() != nil {
		err = closeErr
	}
	summary.Counts, summary.Conflicts, summary.Seconds = to.Counts(), to.Conflicts(), time.Since(start).Seconds()
	from.CountSkipped(&summary)
	// A restore sets the limits of namespaces only after all keys are stored, because the limits could reject keys or
	// shorten their TTLs.
	b, isRestore := from.(*restoreSource)
	if isRestore && b.target != nil && b.corruption == nil && err == nil {
		b.target.ApplyLimits(ctx)
	}
	listed := maxListedKeys
	if opts.ifUnchanged { // The operator must edit each of them again
		listed = len(summary.Conflicts)
	}
	text := formatImportSummary(&summary, to.Rejections(), listed)
	err = errors.Join(err, app.PrintResult(opts.asJSON, summary, text))
	switch {
	case ctx.Err() != nil:
		return interrupted("interrupted: run the same command again to finish")
	case err != nil:
		return fmt.Errorf("%w\n%w: fix the cause and run the command again", err, errImportIncomplete)
	}
	differences := explainDifferences(summary.Different, opts)
	return errors.Join(explainFullNamespaces(to.FullNamespaces()), differences, summary.checkComplete())
}

// addRecords passes all records of a source to a loader. limiter may be nil.
func addRecords(
	app *command.App, from recordSource, to *loader.Loader, summary *ImportSummary, limiter *backup.RateLimiter,
	formatProgress func(elapsed time.Duration) string,
) error {
	defer app.ShowProgress("")
	start, lastProgress := time.Now(), time.Now()
	for {
		rec, err := from.Read()
		switch {
		case summary.skipInvalidLine(app, err):
			continue
		case isEndOfInput(err):
			return nil
		case err != nil:
			return err
		}
		limiter.Wait(rec.Size())
		if err := to.Add(rec); err != nil {
			return err
		}
		if now := time.Now(); now.Sub(lastProgress) > importProgressInterval {
			lastProgress = now
			app.ShowProgress(formatProgress(now.Sub(start)))
		}
	}
}

func explainDifferences(count int64, opts loadOptions) error {
	switch keys := humanize.Plural(count, "key"); {
	case count == 0 || opts.keepExisting:
		return nil
	case opts.ifUnchanged:
		return fmt.Errorf("skipped %s that clients have written or deleted since the export: "+
			"export and edit only those again", keys)
	default:
		return fmt.Errorf("kept %s with other contents than the source's: "+
			"pass --overwrite to replace them, or --keep-existing to accept them", keys)
	}
}

func explainFullNamespaces(rejected map[string]int) (err error) {
	for _, message := range slices.Sorted(maps.Keys(rejected)) {
		err = errors.Join(err, fmt.Errorf(
			"%s, so it rejected %s; raise the limit with 'unkai namespace set' and repeat the command",
			humanize.Printable(message), humanize.Plural(rejected[message], "key")))
	}
	return err
}

func formatImportProgress(from recordSource, c loader.Counts, elapsed time.Duration) string {
	line := fmt.Sprintf("%d keys, %.0f per second", c.Total(), float64(c.Total())/elapsed.Seconds())
	done, all := from.Progress()
	if all == 0 {
		return line
	}
	return render.Progress(min(1, float64(done)/float64(all)), line, elapsed)
}

// formatImportSummary names up to listed keys that differ.
func formatImportSummary(summary *ImportSummary, rejections []loader.Rejection, listed int) string {
	var b strings.Builder
	fmt.Fprintf(&b, "stored %s, %s, in %s\n",
		humanize.Plural(int(summary.Stored), "key"), humanize.Bytes(summary.Bytes), render.Duration(summary.Seconds))
	for _, l := range []struct {
		n    int64
		what string
	}{
		{summary.Existing - summary.Different, "already existed and were not changed"},
		{summary.Removed, "were deleted, because the source no longer has them"},
		{summary.Extra, "exist only in Unkai, and were not changed"},
		{summary.ExpiryShortened, "expire earlier, because their namespace has a --max-ttl"},
		{summary.Evicted, "were evicted"},
		{summary.DeletedSinceLoss, "are deleted or expired in the cluster, and stay deleted"},
		{summary.Missing, "expired or were deleted in the source during the import"},
		{summary.Expired, "had already expired"},
		{summary.Unselected, "are in other databases; to import them, omit the database from the URL"},
		{summary.Deleted, "were deleted in kumofs"},
		{summary.Superseded, "records were duplicate or outdated replicas"},
		{summary.Mismatched, "records did not match the kumofs format or the options"},
		{summary.CorruptBytes, "bytes were corrupt or missing; other replicas may have the keys"},
		{summary.WithoutSiblings, "were stored without their siblings"},
		{summary.WithoutTerms, "were stored without their index terms"},
		{summary.InvalidLines, "lines were invalid"},
		{summary.Rejected, "keys were rejected"},
	} {
		if l.n > 0 {
			fmt.Fprintf(&b, "  %d %s\n", l.n, l.what)
		}
	}
	for _, r := range rejections {
		row := fmt.Sprintf("    %s: %s\n", humanize.Printable(string(r.Key)), humanize.Printable(r.Reason))
		b.WriteString(render.Wrap(row, "      "))
	}
	if summary.Different > 0 {
		fmt.Fprintf(&b, "  %d differ in Unkai and were not changed:\n%s", summary.Different,
			formatKeyList(summary.Conflicts[:min(listed, len(summary.Conflicts))], summary.Different, "    "))
	}
	for _, example := range summary.SkippedExamples {
		b.WriteString(render.Wrap("  skipped "+example+"\n", "    "))
	}
	return b.String()
}
