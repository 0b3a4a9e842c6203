package integration_test

import (
	"bytes"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// This file damages and copies the files of data directories.

// rewriteFile replaces text in a metadata file and updates its checksum.
func rewriteFile(t *testing.T, dir, name, from, to string) {
	t.Helper()
	path := filepath.Join(dir, name)
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	body := string(b[:strings.LastIndex(string(b), "crc32c ")])
	if !strings.Contains(body, from) {
		t.Fatalf("no %q in %s", from, body)
	}
	body = strings.Replace(body, from, to, 1)
	sum := crc32.Checksum([]byte(body), crc32.MakeTable(crc32.Castagnoli))
	if err := os.WriteFile(path, fmt.Appendf([]byte(body), "crc32c %08x\n", sum), 0o600); err != nil {
		t.Fatal(err)
	}
}

func flipBit(t *testing.T, path string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	b[len(b)/2] ^= 4
	if err := os.WriteFile(path, b, 0o600); err != nil {
		t.Fatal(err)
	}
}

func removeFile(t *testing.T, path string) {
	t.Helper()
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
}

func damageFiles(t *testing.T, dir, oldDir, pattern, damage string) {
	if damage == "old" {
		copyFiles(t, oldDir, dir, pattern, true)
		return
	}
	for _, name := range listFiles(t, dir, pattern) {
		path := filepath.Join(dir, name)
		data, err := os.ReadFile(path)
		used := len(bytes.TrimRight(data, "\x00")) // A WAL is padded
		switch {
		case damage == "truncate":
			data = data[:used/2]
		case damage == "zero":
			clear(data)
		case damage == "flip" && used > 0:
			data[used/2] ^= 4
		}
		if err = errors.Join(err, os.WriteFile(path, data, 0o600)); err == nil && damage == "delete" {
			err = os.Remove(path)
		}
		if err != nil {
			t.Fatal(err)
		}
	}
}

// listFiles omits directories and the files that only reserve space.
func listFiles(t *testing.T, dir, pattern string) []string {
	names, err := fs.Glob(os.DirFS(dir), pattern)
	if err != nil {
		t.Fatal(err)
	}
	return slices.DeleteFunc(names, func(name string) bool {
		info, err := os.Stat(filepath.Join(dir, name))
		return err != nil || info.IsDir() || strings.Contains(name, "ballast")
	})
}

func copyFiles(t *testing.T, from, to, pattern string, removeOthers bool) {
	var errs []error
	for _, name := range listFiles(t, to, pattern) {
		if removeOthers {
			errs = append(errs, os.Remove(filepath.Join(to, name)))
		}
	}
	for _, name := range listFiles(t, from, pattern) {
		data, err := os.ReadFile(filepath.Join(from, name))
		path := filepath.Join(to, name)
		errs = append(errs, err, os.MkdirAll(filepath.Dir(path), 0o700), os.WriteFile(path, data, 0o600))
	}
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}
