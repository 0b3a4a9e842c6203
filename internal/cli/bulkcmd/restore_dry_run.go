package bulkcmd

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
)

type dryRunSummary struct {
	Keys    int       `json:"keys"` // readable, including expired ones
	Cluster string    `json:"cluster,omitempty"`
	TakenAt time.Time `json:"taken_at,omitzero"` // see backup.Iterator.TakenAt
	// Interrupted means that a later run did not finish, so some keys may be newer than TakenAt.
	Interrupted bool              `json:"interrupted,omitempty"`
	Problems    []backup.Problem  `json:"problems"`
	Gaps        []backup.GapGroup `json:"gaps,omitempty"`
	// OtherBackups is the number of further backups in the directory that were checked. Damaged lists the bad ones.
	OtherBackups int                      `json:"other_backups,omitempty"`
	Damaged      []backup.DamagedSnapshot `json:"damaged,omitempty"`
}

// checkBackup implements --dry-run. It reads all keys, and prints what it has found.
func checkBackup(ctx context.Context, app *command.App, from *restoreSource, asJSON bool) (err error) {
	result := dryRunSummary{Cluster: from.Cluster, Interrupted: from.Interrupted, Problems: []backup.Problem{}}
	if from.TakenAt != 0 {
		result.TakenAt = time.UnixMilli(from.TakenAt).UTC()
	}
	var lastProgress time.Time
	for start := time.Now(); ; result.Keys++ {
		if _, err = from.Read(); err != nil {
			break
		}
		if now := time.Now(); now.Sub(lastProgress) > importProgressInterval {
			lastProgress = now
			done, all := from.Progress()
			app.ShowProgress(fmt.Sprintf("%s  %d keys, %.0f per second",
				render.ProgressBar(float64(done)/float64(max(1, all))), result.Keys,
				float64(result.Keys)/now.Sub(start).Seconds()))
		}
	}
	app.ShowProgress("")
	if ctx.Err() != nil {
		return errors.New("the backup was not fully checked")
	}
	if !isEndOfInput(err) {
		return err
	}
	summary := humanize.Plural(result.Keys, "key") + ", no damage found\n"
	result.Gaps = from.gaps.Groups()
	if len(result.Gaps) > 0 {
		summary = humanize.Plural(result.Keys, "key") + " in an incomplete backup\n"
	}
	if from.corruption != nil {
		result.Problems = from.corruption.Problems
		summary = fmt.Sprintf("%s readable, %s found\n",
			humanize.Plural(result.Keys, "key"), humanize.Plural(len(result.Problems), "problem"))
	}
	if !result.TakenAt.IsZero() {
		summary += fmt.Sprintf("taken from cluster %s on %s UTC\n",
			humanize.Printable(from.Cluster), result.TakenAt.Format(time.DateTime))
	}
	var incomplete error
	if s := from.Settings; s != nil && !s.ManifestLost {
		summary += formatClusterSettings(s)
		incomplete = checkSettings(s)
	}
	if from.dir != "" {
		line, err := checkOtherBackups(ctx, app, from, &result)
		summary += line
		incomplete = errors.Join(incomplete, err)
	}
	return errors.Join(app.PrintResult(asJSON, result, summary), incomplete)
}

// checkOtherBackups checks the other backups in the directory, and returns a line for the summary.
func checkOtherBackups(
	ctx context.Context, app *command.App, from *restoreSource, result *dryRunSummary,
) (line string, err error) {
	app.ShowProgress("checking the other backups")
	defer app.ShowProgress("")
	result.OtherBackups, result.Damaged, err = new(backup.SeriesCheck).Run(ctx, from.dir, from.path)
	others := humanize.Plural(result.OtherBackups, "other backup")
	switch {
	case err != nil || result.OtherBackups == 0:
		return "", err
	case len(result.Damaged) == 0:
		return others + " checked, no damage found\n", nil
	}
	line = fmt.Sprintf("%s checked, %d damaged\n", others, len(result.Damaged))
	return line, fmt.Errorf("%s\n%s: earlier backups are corrupt",
		formatDamage(result.Damaged), humanize.Printable(from.dir))
}
