package node

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"sync/atomic"

	"unkai/internal/store/disk"
)

// keptStores tracks the files of replaced stores, which only an operator deletes. The zero value is empty.
type keptStores struct{ paths atomic.Pointer[[]string] }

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

// list accesses the disk only if files were kept.
func (k *keptStores) list() (out []string) {
	if paths := k.paths.Load(); paths != nil {
		for _, path := range *paths {
			if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
				out = append(out, path)
			}
		}
	}
	return out
}
