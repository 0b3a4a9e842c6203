package datadir

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
)

// File is a small file that is replaced as a whole. Its last line is a
// checksum over the rest.
type File string

const (
	temporary = ".new"
	sumPrefix = "crc32c "
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// Load reads the file and checks it.
func (f File) Load() ([]byte, error) {
	b, err := os.ReadFile(string(f))
	if err != nil {
		return nil, err
	}
	at := strings.LastIndex(string(b), sumPrefix)
	if at < 0 || string(b[at:]) != sum(b[:at]) {
		return nil, fmt.Errorf("%s is corrupt: checksum mismatch", string(f))
	}
	return b[:at], nil
}

func sum(b []byte) string { return fmt.Sprintf("%s%08x\n", sumPrefix, crc32.Checksum(b, castagnoli)) }

// ErrSaveInDoubt is what Save returns, wrapped, when the new content may be the one that is
// found after a crash.
var ErrSaveInDoubt = errors.New("may or may not have been saved")

// Save replaces the file, durably.
func (f File) Save(b []byte) error {
	dir := filepath.Dir(string(f))
	b = append(b[:len(b):len(b)], sum(b)...)
	err := f.replace(b)
	for isFull(err) && give(dir, len(b)) {
		err = f.replace(b)
	}
	if isFull(err) {
		return fmt.Errorf("%w: free some space on that disk", err)
	}
	if err != nil {
		return err
	}
	if err := syncDirectory(dir); err != nil {
		return fmt.Errorf("%w: %w", ErrSaveInDoubt, err)
	}
	take(dir, len(b))
	return nil
}

// Remove deletes the file, if it is there.
func (f File) Remove() error {
	if err := os.Remove(string(f)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}

func (f File) replace(b []byte) error {
	tmp := string(f) + temporary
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
		_ = os.Remove(tmp) // it may take the last room
	}
	return err
}

func syncDirectory(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	return errors.Join(dir.Sync(), dir.Close())
}
