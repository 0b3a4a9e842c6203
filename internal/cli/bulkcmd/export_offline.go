package bulkcmd

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"unkai/internal/backup/offline"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
)

// exportDirectories reads the data directories of stopped nodes.
func exportDirectories(
	ctx context.Context, app *command.App, opts offline.Options, w io.Writer, format *exportFormat,
) error {
	start, shown := time.Now(), time.Now()
	opts.OnProgress = func(done, buckets int, keys int64) {
		if time.Since(shown) >= time.Second {
			shown = time.Now()
			part := float64(done) / float64(buckets)
			app.ShowProgress(render.Progress(part, fmt.Sprint(keys, " keys"), time.Since(start)))
		}
	}
	out := bufio.NewWriterSize(w, 64<<10)
	report, err := offline.Export(ctx, opts, (&exportWriter{w: out, format: format}).WriteKey)
	err = cmp.Or(err, out.Flush())
	app.ShowProgress("")
	if err != nil {
		return err
	}
	for _, line := range describeOfflineExport(report) {
		app.PrintErr("%s\n", render.Wrap(line, "  "))
	}
	return checkOfflineExport(report)
}

// errMaybeStale means that an export has all that its directories hold, but that other nodes may have later writes.
// replaceFileOnSuccess then creates the --output file, but does not replace one.
var errMaybeStale = errors.New("the export may lack the latest writes and deletes")

// checkOfflineExport returns an error if the export has skipped data, or may be outdated.
func checkOfflineExport(report *offline.Report) error {
	var cause error
	switch {
	case !report.IsComplete():
		cause = errors.New("the export may be incomplete")
	case len(report.MaybeStale) > 0:
		cause = errMaybeStale
	default:
		return nil
	}
	return fmt.Errorf("exported %s, but %w\nadd the directories of more nodes with --data, if there are any",
		humanize.Plural(int(report.Keys), "key"), cause)
}

func describeOfflineExport(r *offline.Report) []string {
	lines := slices.Concat(r.Notes, r.Problems)
	addBuckets := func(buckets []int, text string) {
		if len(buckets) > 0 {
			lines = append(lines, fmt.Sprintf("%s %s: %s",
				humanize.Plural(len(buckets), "bucket"), text, formatNumberRanges(buckets)))
		}
	}
	addKeys := func(keys humanize.KeySample, text string) {
		if keys.Count == 0 {
			return
		}
		if keys.Count > int64(len(keys.Examples)) {
			text += ", for example"
		}
		lines = append(lines, fmt.Sprintf("%s %s: %q", humanize.Plural(keys.Count, "key"), text, keys.Examples))
	}
	addBuckets(r.Uncovered, "not covered (no directory is a current replica)")
	addBuckets(r.MaybeStale, "may be stale (too few intact replicas were read)")
	addKeys(r.Unreadable, "skipped as unreadable")
	addKeys(r.ProbablyDeleted, "skipped as probably deleted (found only in outdated copies)")
	addKeys(r.MaybeDeleted, "exported but possibly deleted (missing on a replica)")
	return lines
}
