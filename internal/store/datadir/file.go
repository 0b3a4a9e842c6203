package datadir

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"

	"unkai/internal/base/atomicfile"
)

// File is the path of a small file that is replaced atomically. Its last line is a checksum of the
// rest.
type File string

const (
	tempSuffix     = ".new"    // of the file that Save writes and then renames
	checksumPrefix = "crc32c " // starts the last line
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Load reads the file and verifies its checksum.
func (f File) Load() ([]byte, error) {
	b, err := os.ReadFile(string(f))
	if err != nil {
		return nil, err
	}
	at := strings.LastIndex(string(b), checksumPrefix)
	if at < 0 || string(b[at:]) != checksumLine(b[:at]) {
		return nil, fmt.Errorf("%s is corrupt: checksum mismatch", string(f))
	}
	return b[:at], nil
}

func checksumLine(b []byte) string {
	return fmt.Sprintf("%s%08x\n", checksumPrefix, crc32.Checksum(b, castagnoli))
}

// ErrSaveInDoubt means that Save replaced the file, but a crash may still undo that.
var ErrSaveInDoubt = errors.New("may or may not have been saved")

// Save durably replaces the file. If the disk is full, it uses space from the reserve file (reserve.go).
func (f File) Save(b []byte) error {
	dir := filepath.Dir(string(f))
	b = append(b[:len(b):len(b)], checksumLine(b)...)
	err := f.writeAndRename(b)
	for isFull(err) && releaseReserve(dir, len(b)) {
		err = f.writeAndRename(b)
	}
	if isFull(err) {
		return fmt.Errorf("%w: free some space or inodes on that disk", err)
	}
	if err != nil {
		return err
	}
	if err := atomicfile.SyncDir(dir); err != nil {
		return fmt.Errorf("%w: %w", ErrSaveInDoubt, err)
	}
	refillReserve(dir, len(b))
	return nil
}

// Remove deletes the file and its mirror if they exist.
func (f File) Remove() error {
	for _, file := range []File{f.Mirror(), f} {
		if err := os.Remove(string(file)); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

func (f File) writeAndRename(b []byte) error {
	tmp := string(f) + tempSuffix
	file, err := os.OpenFile(tmp, os.O_CREATE|os.O_WRONLY|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(b)
	if err == nil {
		err = file.Sync()
	}
	err = errors.Join(err, file.Close())
	if err == nil {
		err = os.Rename(tmp, string(f))
	}
	if err != nil {
		_ = os.Remove(tmp) // it may occupy the last free space
	}
	return err
}

// loadUint reads a decimal number of at most bitSize bits, or 0 if the file does not exist. Errors
// refer to the number by name.
func (f File) loadUint(name string, bitSize int) (uint64, error) {
	text, err := f.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the %s: %w", name, err)
	}
	n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, bitSize)
	if err != nil {
		return 0, fmt.Errorf("read the %s: %s: %w", name, string(f), err)
	}
	return n, nil
}
