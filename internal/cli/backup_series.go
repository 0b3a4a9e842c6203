package cli

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/render"
)

// This file has what 'unkai backup' and 'unkai restore' do only for a [backup.Series].

// errAfterSave marks the failure of a run that has saved its snapshot. A scheduled job must not repeat that run,
// because each repetition would push out an earlier backup.
var errAfterSave = errors.New("the backup was saved, so do not repeat it; the next run deletes the old backups")

// savedBackup is the JSON of a backup in 'unkai backup --list'.
type savedBackup struct {
	Path    string    `json:"path"`
	TakenAt time.Time `json:"taken_at"`
	Cluster string    `json:"cluster"`
	Keys    int64     `json:"keys"`
	Held    bool      `json:"held"`
}

// manageSeries implements --list and --release. It needs no cluster.
func manageSeries(app *app, b *backupOptions) error {
	if b.release != "" {
		if err := backup.Release(b.path, filepath.Base(b.release)); err != nil {
			return err
		}
		app.printErr("released %s; later runs delete it in its turn\n", filepath.Base(b.release))
	}
	all, err := backup.ListSnapshots(b.path)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return fmt.Errorf("%s has no complete backups of 'unkai backup --keep'", b.path)
	}
	var result struct {
		Backups []savedBackup `json:"backups"`
	}
	table := render.NewTable()
	table.AddRow("BACKUP", "CLUSTER", "KEYS", "HELD")
	for _, x := range all {
		m := &x.Manifest
		takenAt := time.UnixMilli(m.StartedAt).UTC()
		result.Backups = append(result.Backups, savedBackup{x.Path, takenAt, m.Cluster, m.Keys, x.IsHeld})
		held := "no"
		if x.IsHeld {
			held = "yes, most keys were gone afterwards"
		}
		table.AddRow(filepath.Base(x.Path), m.Cluster, m.Keys, held)
	}
	return app.printResult(b.json, result, table.String())
}

// saveSnapshot saves a complete backup, deletes the oldest ones, and records both in summary.
func saveSnapshot(
	app *app, series *backup.Series, current *backup.Directory, keep int, summary *backupSummary,
) (err error) {
	summary.SavedAs, err = series.Save(current)
	if err != nil {
		return err
	}
	pruned, err := series.Prune(summary.SavedAs, keep)
	summary.Deleted = pruned.Deleted
	for _, x := range pruned.Held {
		summary.Held = append(summary.Held, x.Path)
		app.printNote("holding %s, the last backup before a large drop from %s; "+
			"to release it, run 'unkai backup %s --release %s'",
			x.Path, humanize.Plural(x.Manifest.Keys, "key"), filepath.Dir(x.Path), filepath.Base(x.Path))
	}
	for _, path := range pruned.BeingRead {
		app.printNote("keeping %s until a later run, because a restore is reading it", path)
	}
	if pruned.Foreign > 0 {
		app.printNote("also keeping %s of another cluster or prefix; --keep never deletes those",
			humanize.Plural(pruned.Foreign, "backup"))
	}
	return err
}

func printWarning(app *app, text string) { app.printErr("%s\n", render.Wrap("Warning: "+text, "  ")) }

// findSharedDamage names the earlier backups that have one of the files which a run has found corrupt.
func findSharedDamage(ctx context.Context, app *app, path string, summary *backupSummary) (err error) {
	if len(summary.Repaired) == 0 {
		return nil
	}
	check := backup.SeriesCheck{Selects: func(name string) bool {
		return slices.ContainsFunc(summary.Repaired, func(p backup.Problem) bool { return p.File == name })
	}}
	_, summary.Damaged, err = check.Run(ctx, path, summary.SavedAs)
	if len(summary.Damaged) > 0 {
		app.printErr("Warning: the repair does not extend to these earlier backups:\n%s\n",
			formatDamage(summary.Damaged))
	}
	return err
}

func formatDamage(damaged []backup.DamagedSnapshot) string {
	var lines []string
	for _, x := range damaged {
		for _, p := range x.Problems {
			lines = append(lines, humanize.Printable(filepath.Join(x.Path, p.File))+": "+humanize.Printable(p.Reason))
		}
	}
	return strings.Join(lines, "\n")
}

// chooseSnapshot returns the newest backup of a series, or "" if the directory has none. It names the held backups.
// If the newest still lacks most keys of one, the operator must choose, unless the command only checks the series.
func chooseSnapshot(app *app, path string, isCheck bool) (string, error) {
	all, err := backup.ListSnapshotsForRestore(path)
	if err != nil || len(all) == 0 {
		return "", err
	}
	newest := all[len(all)-1]
	var choices []string
	for _, x := range all {
		keys := humanize.Plural(x.Manifest.Keys, "key")
		switch {
		case !x.IsHeld:
		case x.HasMostKeysLostIn(&newest.Manifest) && !isCheck:
			choices = append(choices, fmt.Sprintf("%s (%s)", x.Path, keys))
		default:
			app.printNote("%s is the last backup before a large drop from %s", x.Path, keys)
		}
	}
	if len(choices) > 0 {
		keys := humanize.Plural(newest.Manifest.Keys, "key")
		choices = append(choices, fmt.Sprintf("%s (%s, the newest)", newest.Path, keys))
		return "", errors.New("most keys were gone before the newest backup was taken; name the backup to restore:\n" +
			strings.Join(choices, "\n"))
	}
	app.printNote("using %s, the newest of %s", newest.Path, humanize.Plural(len(all), "backup"))
	return newest.Path, nil
}
