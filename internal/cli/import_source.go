package cli

import (
	"errors"
	"fmt"
	"io"
	"os"

	"unkai/internal/migrate/kumofs"
	"unkai/internal/migrate/loader"
	"unkai/internal/migrate/records"
)

// source is the input of an import.
type source interface {
	// Read returns the next record, or io.EOF. It can continue after a *records.LineError.
	Read() (*records.Record, error)
	// Progress returns the amount read and the total, in any unit. all is 0 if unknown.
	Progress() (done, all int64)
	// Lacks adds the skipped and unreadable records to the summary.
	Lacks(a *imported)
	Close() error
}

type fromMemcached struct{ *loader.MemcachedReader }

func (m fromMemcached) Lacks(a *imported) { a.Gone = m.Missing }

func (m fromMemcached) Close() error {
	m.MemcachedReader.Close()
	return nil
}

type fromKumofs struct{ *kumofs.Reader }

func (k fromKumofs) Lacks(a *imported) {
	a.Deleted, a.Older, a.Unlike, a.Damaged = k.Counts.Deleted, k.Counts.Superseded, k.Counts.Mismatched, k.Counts.CorruptBytes
	a.NoPrefix = k.Counts.NoPrefix
}

// lines reads JSON Lines files in order.
type lines struct {
	paths []string
	in    io.Reader // for the name -
	file  *os.File
	r     *records.Reader
	read  int64 // bytes of the files before
	all   int64
}

func openLines(paths []string, in io.Reader) (*lines, error) {
	l := &lines{paths: paths, in: in}
	for _, path := range paths {
		if path == "-" {
			l.all = 0
			break
		}
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		if info.IsDir() {
			return nil, usageError{fmt.Errorf("%s is a directory", path)}
		}
		l.all += info.Size()
	}
	return l, l.next()
}

func (l *lines) next() (err error) {
	if l.paths[0] == "-" {
		l.r = records.NewReader(l.in)
		return nil
	}
	if l.file, err = os.Open(l.paths[0]); err != nil {
		return err
	}
	l.r = records.NewReader(l.file)
	return nil
}

func (l *lines) Read() (*records.Record, error) {
	for {
		rec, err := l.r.Read()
		if err == nil {
			return rec, nil
		}
		if !errors.Is(err, io.EOF) {
			return nil, fmt.Errorf("%s: %w", l.paths[0], err)
		}
		if len(l.paths) == 1 {
			return nil, io.EOF
		}
		l.read += l.r.BytesRead()
		if err := l.Close(); err != nil {
			return nil, err
		}
		l.paths = l.paths[1:]
		if err := l.next(); err != nil {
			return nil, err
		}
	}
}

func (l *lines) Progress() (done, all int64) { return l.read + l.r.BytesRead(), l.all }

func (l *lines) Lacks(*imported) {}

func (l *lines) Close() error {
	if l.file == nil {
		return nil
	}
	err := l.file.Close()
	l.file = nil
	return err
}
