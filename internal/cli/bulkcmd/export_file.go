package bulkcmd

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
	"unkai/internal/cli/command"
	"unkai/internal/tools/migrate/records"
)

// newExportFileCommand returns the export command with --output, which redirects it to a file.
func newExportFileCommand(app *command.App) *cobra.Command {
	format := new(exportFormat)
	cmd := addDataFlag(app, newExportCommand(app, format), format)
	cmd.Long += `

--output writes a file that only its owner can read. It keeps an existing file
if the export is incomplete, or has fewer than half of that file's keys.`
	allowShrink := cmd.Flags().Bool("allow-shrink", false, "replace the --output file although most keys have gone")
	command.MarkCommandLineOnly(cmd.Flags(), "allow-shrink")
	path := cmd.Flags().String("output", "", "write to this `file`; only a complete export replaces it")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *path == "" || *path == "-" {
			return run(cmd, args)
		}
		return replaceFileOnSuccess(*path, *allowShrink, func(w io.Writer) error {
			stdout := app.Out
			defer func() { app.Out = stdout }()
			app.Out = w
			return run(cmd, args)
		})
	}
	return cmd
}

// replaceFileOnSuccess replaces a file by the output of write. After an error or a large drop in keys, any
// output stays in a new file next to it.
func replaceFileOnSuccess(path string, allowShrink bool, write func(io.Writer) error) error {
	info, err := os.Lstat(path)
	exists := err == nil
	if exists && !info.Mode().IsRegular() {
		return command.UsageErrorf("output: %s is not a regular file", path)
	}
	dir, err := os.Open(filepath.Dir(path))
	if err != nil {
		return err
	}
	defer func() { _ = dir.Close() }() // only synced
	f, err := os.CreateTemp(dir.Name(), filepath.Base(path)+".partial-*")
	if err != nil {
		return err
	}
	writeErr := write(backup.NewSyncingWriter(f))
	err = errors.Join(f.Sync(), f.Close())
	if writeErr == nil && err == nil && exists && !allowShrink {
		err = checkExportDrop(path, f.Name())
	}
	isUsable := writeErr == nil || (!exists && errors.Is(writeErr, errMaybeStale))
	if isUsable && err == nil {
		return errors.Join(writeErr, os.Rename(f.Name(), path), dir.Sync())
	}
	err = errors.Join(writeErr, err)
	if info, statErr := os.Stat(f.Name()); statErr == nil && info.Size() == 0 {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return fmt.Errorf("%w\n%s was not changed; the new output is in %s", err, path, f.Name())
}

// checkExportDrop keeps a scheduled export from replacing the last good one after a mistaken delete.
func checkExportDrop(oldPath, newPath string) error {
	before, err := countExportedKeys(oldPath)
	if err != nil {
		return err
	}
	after, err := countExportedKeys(newPath)
	if err != nil {
		return err
	}
	if err := backup.CheckDrop(before, after); err != nil {
		return fmt.Errorf("%w\nif that is intended, pass --allow-shrink to replace %s", err, oldPath)
	}
	return nil
}

func countExportedKeys(path string) (int64, error) {
	f, err := os.Open(path)
	if err != nil {
		return 0, err
	}
	defer func() { _ = f.Close() }() // only read
	return records.CountKeys(f)
}
