package servercmd

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"syscall"

	"github.com/spf13/pflag"

	"unkai/internal/base/mounts"
	"unkai/internal/base/setting"
	"unkai/internal/cli/command"
)

// checkDataDirLasts returns an error if stopping the service would delete the data directory.
func checkDataDirLasts(dataDir string) error {
	if !mounts.Find(dataDir).IsPrivateTmp() {
		return nil
	}
	return setting.Errorf("data", "systemd deletes %s whenever the service stops (PrivateTmp); "+
		"choose a directory outside /tmp and /var/tmp, such as /var/lib/unkai", dataDir)
}

// checkDataVariable returns an error if UNKAI_DATA overrides the data directory of the configuration file, and would
// create a new node. The container image sets that variable. If the file names another directory, the variable's is
// usually not on the volume that outlives the container.
func checkDataVariable(app *command.App, flags *pflag.FlagSet, sources command.SettingSources, dataDir string) error {
	path := command.ConfigPath(flags, app.Env)
	info, err := os.Stat(path)
	canReadAgain := err == nil && info.Mode().IsRegular() // A pipe was drained when the settings were loaded
	if sources.Precedence("data") != command.FromEnv || !canReadAgain || holdsFiles(dataDir) {
		return nil
	}
	file, err := command.ReadConfigFile(path, command.SettingNames(flags))
	configured, isSet := file["data"]
	if err != nil || !isSet || filepath.Clean(configured.Text) == filepath.Clean(dataDir) {
		return err
	}
	const text = "%s is empty, and %s names %s instead; set UNKAI_DATA to \"\" to use that directory, or pass --data"
	return setting.Errorf("data", text, dataDir, configured.Location, configured.Text)
}

func holdsFiles(dir string) bool {
	entries, _ := os.ReadDir(dir) // The node reports a directory that it cannot read
	return slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Name() != "lost+found" })
}

// explainDataDirError says what to change if err shows that a sandbox, such as that of a systemd
// unit or a container, denies access to the data directory. It returns other errors unchanged.
func explainDataDirError(app *command.App, dataDir string, err error) error {
	var pathErr *fs.PathError
	if !errors.As(err, &pathErr) {
		return err
	}
	dir, dirErr := filepath.Abs(dataDir)
	failed, failedErr := filepath.Abs(pathErr.Path)
	if dirErr != nil || failedErr != nil {
		return err
	}
	concernsDataDir := mounts.IsWithin(failed, dir) || mounts.IsWithin(dir, failed)
	if !concernsDataDir {
		return err
	}
	_, systemd := app.Env("INVOCATION_ID") // systemd sets it for each unit
	readOnly := errors.Is(err, syscall.EROFS)
	denied := errors.Is(err, fs.ErrPermission)
	isInHome := mounts.IsWithin(dir, "/home") || mounts.IsWithin(dir, "/root") || mounts.IsWithin(dir, "/run/user")
	const edit = "run 'systemctl edit unkai' and add these settings under [Service]"
	create := fmt.Sprintf("create the directory with 'install -d -o unkai -g unkai -m 700 %s'", dir)
	switch {
	case systemd && (readOnly || denied) && isInHome:
		return fmt.Errorf(
			"%w\nthe systemd unit hides home directories: %s, then %s: ProtectHome=tmpfs and BindPaths=%s",
			err, create, edit, dir)
	case systemd && readOnly:
		return fmt.Errorf("%w\nif the disk is mounted read-write, the systemd unit protects this path: %s, then %s: ReadWritePaths=%s",
			err, create, edit, dir)
	case systemd && denied:
		return fmt.Errorf("%w\nfor the systemd service, %s", err, create)
	case readOnly:
		return fmt.Errorf("%w\nmount a writable volume at %s, or choose another directory with --data", err, dir)
	}
	return err
}
