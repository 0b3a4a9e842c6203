package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/store/disk"
)

// keptStores tracks the files of replaced stores, which only an operator deletes. The zero value is empty.
type keptStores struct {
	paths      atomic.Pointer[[]string]
	isChecking atomic.Bool
}

// keptCheckTimeout limits how long a status request waits for the disk.
const keptCheckTimeout = 200 * time.Millisecond

func (k *keptStores) load(storeDir string) error {
	storeDir, err := filepath.Abs(storeDir)
	if err != nil {
		return err
	}
	paths, err := disk.ListKept(disk.Config{Dir: storeDir})
	k.paths.Store(&paths)
	return err
}

// add moves the files of a closed store out of the way of a new one.
func (k *keptStores) add(cfg disk.Config) error {
	path, err := disk.SetAside(cfg)
	if err != nil || path == "" {
		return err
	}
	cfg.Log.Warn("kept the files of a replaced store, because they may hold keys that the cluster lacks", "kept", path,
		"hint", "read them with 'unkai export --data DIR', and delete them when you no longer need them")
	return k.load(cfg.Dir)
}

// list omits the stores that the operator has deleted, unless the disk hangs.
func (k *keptStores) list() []string { return k.listExisting(os.Stat) }

func (k *keptStores) listExisting(stat func(string) (fs.FileInfo, error)) []string {
	paths := k.paths.Load()
	if paths == nil || len(*paths) == 0 {
		return nil
	}
	if k.isChecking.Swap(true) {
		return *paths
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer k.isChecking.Store(false)
		existing := slices.DeleteFunc(slices.Clone(*paths), func(path string) bool {
			_, err := stat(path)
			return errors.Is(err, fs.ErrNotExist)
		})
		k.paths.CompareAndSwap(paths, &existing)
	}()
	wait.Receive(done, keptCheckTimeout)
	return *k.paths.Load()
}
