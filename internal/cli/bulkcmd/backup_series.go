package bulkcmd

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
	"unkai/internal/cli/command"
	"unkai/internal/cli/render"
)

// This file has what 'unkai backup' and 'unkai restore' do with the snapshots in a directory.

// savedBackup is the JSON of a backup in 'unkai backup --list'.
type savedBackup struct {
	Path    string    `json:"path"`
	TakenAt time.Time `json:"taken_at"`
	Cluster string    `json:"cluster"`
	Keys    int64     `json:"keys"`
	Held    bool      `json:"held"`
}

// manageSeries implements --list and --release. It needs no cluster.
func manageSeries(app *command.App, b *backupOptions) error {
	if b.release != "" {
		if err := backup.Release(b.path, filepath.Base(b.release)); err != nil {
			return err
		}
		app.PrintErr("released %s; later runs delete it in its turn\n", filepath.Base(b.release))
	}
	all, err := backup.ListSnapshots(b.path)
	if err != nil {
		return err
	}
	if len(all) == 0 {
		return fmt.Errorf("%s has no held backups, and no complete backups of --keep", b.path)
	}
	var result struct {
		Backups []savedBackup `json:"backups"`
	}
	table := render.NewTable("BACKUP", "CLUSTER", "KEYS", "HELD")
	for _, x := range all {
		m := &x.Manifest
		takenAt := time.UnixMilli(m.StartedAt).UTC()
		result.Backups = append(result.Backups, savedBackup{x.Path, takenAt, m.Cluster, m.Keys, x.IsPinned})
		held := "no"
		if x.IsPinned {
			held = "yes, keys were lost afterwards"
		}
		table.AddRow(filepath.Base(x.Path), m.Cluster, m.Keys, held)
	}
	return app.PrintResult(b.JSON, result, table.String())
}

// keepBackups saves current as a snapshot of series, deletes the backups that are no longer needed, and records both
// in summary. It does neither if current lacks keys or settings. Without --keep, series is nil, and keepBackups only
// deletes the held backups that the operator has released.
func keepBackups(
	app *command.App, series *backup.Series, current *backup.Directory, keep int, summary *BackupSummary,
) (err error) {
	var pruned backup.PruneResult
	switch {
	case series == nil:
		pruned, err = current.PruneReleased()
	case current.Manifest.IsWhole():
		if summary.SavedAs, err = series.Save(current); err != nil {
			return err
		}
		pruned, err = series.Prune(summary.SavedAs, keep)
	}
	summary.Deleted = pruned.Deleted
	for _, x := range pruned.Pinned {
		summary.Held = append(summary.Held, x.Path)
		app.PrintNote("holding %s, the last backup before a loss of keys; restore it if that was a mistake, "+
			"and then run 'unkai backup %s --release %s'", x.Path, filepath.Dir(x.Path), filepath.Base(x.Path))
	}
	for _, path := range pruned.BeingRead {
		app.PrintNote("keeping %s until a later run, because a restore is reading it", path)
	}
	if pruned.Foreign > 0 {
		app.PrintNote("also keeping %s of another cluster or prefix; --keep never deletes those",
			humanize.Plural(pruned.Foreign, "backup"))
	}
	return err
}

func printWarning(app *command.App, text string) {
	app.PrintErr("%s\n", render.Wrap("Warning: "+text, "  "))
}

// findSharedDamage names the earlier backups that have one of the files which a run has found corrupt.
func findSharedDamage(ctx context.Context, app *command.App, path string, summary *BackupSummary) (err error) {
	if len(summary.Repaired) == 0 {
		return nil
	}
	check := backup.SeriesCheck{Selects: func(name string) bool {
		return slices.ContainsFunc(summary.Repaired, func(p backup.Problem) bool { return p.File == name })
	}}
	_, summary.Damaged, err = check.Run(ctx, path, summary.SavedAs)
	if len(summary.Damaged) > 0 {
		app.PrintErr("Warning: the repair does not extend to these earlier backups:\n%s\n",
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

// chooseSnapshot returns the newest backup of a series, or "" if the directory has none.
func chooseSnapshot(app *command.App, path string) (string, error) {
	all, err := backup.ListSnapshotsForRestore(path)
	if err != nil || len(all) == 0 {
		return "", err
	}
	newest := all[len(all)-1]
	app.PrintNote("using %s, the newest of %s", newest.Path, humanize.Plural(len(all), "backup"))
	return newest.Path, nil
}

// checkPins names the held backups in a directory. If mustChoose is set, it does so in an error, because the newest
// backup may lack the keys that the operator wants.
func checkPins(app *command.App, from *restoreSource, mustChoose bool) error {
	all, err := backup.ListSnapshots(from.dir)
	var held []string
	for _, x := range all {
		if x.IsPinned {
			held = append(held, x.Path+" (held)\n")
			app.PrintNote("%s is the last backup before a loss of keys", x.Path)
		}
	}
	if err != nil || len(held) == 0 || !mustChoose {
		return err
	}
	newest := from.path
	if newest == from.dir {
		newest = filepath.Join(from.dir, backup.CurrentName)
	}
	return errors.New("keys were lost before the newest backup was taken; name the backup to restore:\n" +
		strings.Join(held, "") + newest + " (the newest)")
}
