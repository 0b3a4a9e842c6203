package cli

import (
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"

	"github.com/spf13/cobra"

	"unkai/internal/backup"
)

// newExportFileCommand returns the export command with --output, which redirects it to a file.
func newExportFileCommand(app *app) *cobra.Command {
	cmd := addDataFlag(app, newExportCommand(app))
	path := cmd.Flags().String("output", "", "write to this `file`; only a complete export replaces it")
	run := cmd.RunE
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if *path == "" || *path == "-" {
			return run(cmd, args)
		}
		return replaceFileOnSuccess(*path, func(w io.Writer) error {
			stdout := app.out
			defer func() { app.out = stdout }()
			app.out = w
			return run(cmd, args)
		})
	}
	return cmd
}

// replaceFileOnSuccess replaces a file by the output of write. After an error, any output stays in a
// new file next to it.
func replaceFileOnSuccess(path string, write func(io.Writer) error) error {
	if info, err := os.Lstat(path); err == nil && !info.Mode().IsRegular() {
		return usageError{fmt.Errorf("output: %s is not a regular file", path)}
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
	if err = errors.Join(write(backup.NewSyncingWriter(f)), f.Sync(), f.Close()); err == nil {
		return errors.Join(os.Rename(f.Name(), path), dir.Sync())
	}
	if info, statErr := os.Stat(f.Name()); statErr == nil && info.Size() == 0 {
		return errors.Join(err, os.Remove(f.Name()))
	}
	return fmt.Errorf("%w\n%s was not changed; the partial output is in %s", err, path, f.Name())
}
