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
	"unkai/internal/store/disk/salvage"
)

// replacedStores tracks the replaced stores whose files the node has kept. Only an operator deletes those. The
// zero value is empty.
// The status lists them under the JSON key kept_stores.
// A node replaces its store if that is, for example, corrupt or from another cluster. The old files may hold
// keys that the cluster lacks.
type replacedStores struct {
	paths      atomic.Pointer[[]string] // Absolute paths of their directories
	isChecking atomic.Bool              // A goroutine is checking which of them still exist
}

// replacedCheckTimeout limits how long a status request waits for the disk. The status must also be
// available while the disk hangs.
const replacedCheckTimeout = 200 * time.Millisecond

// load finds the replaced stores in the store's directory.
func (r *replacedStores) load(storeDir string) error {
	storeDir, err := filepath.Abs(storeDir)
	if err != nil {
		return err
	}
	paths, err := salvage.ListSetAside(disk.Config{Dir: storeDir}.Files())
	r.paths.Store(&paths)
	return err
}

// add moves the files of a closed store out of the way of a new one.
func (r *replacedStores) add(cfg disk.Config) error {
	path, err := salvage.SetAside(cfg.Files())
	if err != nil || path == "" {
		return err
	}
	cfg.Log.Warn("kept the files of a replaced store, because they may hold keys that the cluster lacks", "kept", path,
		"hint", "read them with 'unkai export --data DIR', and delete them when you no longer need them")
	return r.load(cfg.Dir)
}

// list omits the stores that the operator has deleted, unless the disk hangs.
func (r *replacedStores) list() []string { return r.listExisting(os.Stat) }

// listExisting calls stat in the background, so that a hanging disk blocks at most one goroutine. It
// returns the previous list if the result is late.
func (r *replacedStores) listExisting(stat func(string) (fs.FileInfo, error)) []string {
	paths := r.paths.Load()
	if paths == nil || len(*paths) == 0 {
		return nil
	}
	if r.isChecking.Swap(true) {
		return *paths
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		defer r.isChecking.Store(false)
		existing := slices.DeleteFunc(slices.Clone(*paths), func(path string) bool {
			_, err := stat(path)
			return errors.Is(err, fs.ErrNotExist)
		})
		r.paths.CompareAndSwap(paths, &existing)
	}()
	wait.Receive(done, replacedCheckTimeout)
	return *r.paths.Load()
}
