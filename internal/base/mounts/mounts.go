// Package mounts finds out whether a directory's files survive a reboot or a restart of the service. It reads Linux's
// /proc.
package mounts

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// Mount describes the mount that holds a directory. The zero value is an unknown mount.
type Mount struct {
	Type string // Of the file system
	root string // The directory of the file system that is mounted
}

// IsInMemory reports whether a reboot deletes the files.
func (m Mount) IsInMemory() bool { return m.Type == "tmpfs" || m.Type == "ramfs" }

// IsPrivateTmp reports whether systemd deletes the files when this service stops.
func (m Mount) IsPrivateTmp() bool { return strings.Contains(m.root, "/systemd-private-") }

// Find returns the mount that holds a directory, or would hold it once it is created. The mount is unknown if the
// system does not tell.
func Find(dir string) Mount {
	f, err := os.Open(dir)
	if errors.Is(err, fs.ErrNotExist) && filepath.Dir(dir) != dir {
		return Find(filepath.Dir(dir))
	}
	if err != nil {
		return Mount{}
	}
	defer func() { _ = f.Close() }() // Only opened
	// The ID is exact, whereas a path can pass through symbolic links and hidden mounts.
	fdInfo, infoErr := os.ReadFile(fmt.Sprint("/proc/self/fdinfo/", f.Fd()))
	table, tableErr := os.ReadFile("/proc/self/mountinfo")
	if infoErr != nil || tableErr != nil {
		return Mount{}
	}
	_, rest, _ := strings.Cut(string(fdInfo), "mnt_id:")
	id, _, _ := strings.Cut(rest, "\n")
	return parseMount(string(table), strings.TrimSpace(id))
}

// parseMount reads lines of the form "ID PARENT DEVICE ROOT MOUNT_POINT OPTIONS... - TYPE SOURCE OPTIONS".
func parseMount(table, id string) Mount {
	const rootField = 3
	for line := range strings.Lines(table) {
		fields := strings.Fields(line)
		separator := slices.Index(fields, "-")
		if separator > rootField && separator+1 < len(fields) && fields[0] == id {
			return Mount{Type: fields[separator+1], root: fields[rootField]}
		}
	}
	return Mount{}
}

// IsWithin reports whether the path name is dir or is below it.
func IsWithin(name, dir string) bool {
	return strings.HasPrefix(name+"/", strings.TrimSuffix(dir, "/")+"/")
}
