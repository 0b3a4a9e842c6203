package bulkcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"

	"unkai/internal/cli/command"
	"unkai/internal/tools/migrate/kumofs"
	"unkai/internal/tools/migrate/ledger"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/migrate/records"
)

// recordSource supplies the records that an import or a restore stores in the cluster.
type recordSource interface {
	// Read returns the next record, or io.EOF. It can continue after a *records.LineError.
	Read() (*records.Record, error)
	// Progress returns the amount read and the total, in any unit. all is 0 if unknown.
	Progress() (done, all int64)
	// CountSkipped adds the skipped and unreadable records to the summary.
	CountSkipped(summary *ImportSummary)
	Close() error
}

// liveSource is a running server.
type liveSource interface {
	recordSource
	// UseDestination adapts its records to the destination, such as their TTLs to its clock.
	UseDestination(to *loader.Loader)
	// Rewind starts again with the first record.
	Rewind() error
}

// memcachedSource is the recordSource of a running memcached.
type memcachedSource struct {
	*loader.MemcachedReader
	// copies holds the CAS unique of each key that the import has stored. It is nil without --keep-existing. That flag
	// means that the application already uses the cluster, and its clients may still delete keys on both servers.
	copies    *ledger.Ledger
	copiesErr error
}

func (m *memcachedSource) UseDestination(to *loader.Loader) { m.UseClock(to.Clock()) }

// recordCopy adds a stored key to m.copies. The loader calls it for each record (Config.OnOutcome).
func (m *memcachedSource) recordCopy(o loader.Outcome) {
	if o.Kind == loader.Stored && m.copiesErr == nil {
		m.copiesErr = m.copies.Put(o.Key, ledger.Entry{CAS: o.CAS})
	}
}

// removeDeleted runs after the last record. A client may have deleted a key on both servers just before its copy
// arrived. removeDeleted deletes the copies of the keys that memcached no longer has, unless they were written since.
func (m *memcachedSource) removeDeleted(to *loader.Loader) error {
	if m.copies == nil {
		return nil
	}
	if err := to.Flush(); err != nil || m.copiesErr != nil {
		return cmp.Or(err, m.copiesErr)
	}
	return m.RemoveDeleted(to, m.copies)
}

func (m *memcachedSource) CountSkipped(summary *ImportSummary) {
	summary.Missing = m.Missing
	if m.MayLackKeys {
		summary.Caveats = append(summary.Caveats, "a memcached before 1.6.9 cannot list all keys while clients "+
			"read them: stop its clients, and run the command again with --yes")
	}
	if m.HasWrites || (m.HasDeletes && m.copies == nil) {
		summary.Caveats = append(summary.Caveats, "the source accepted writes during the import, which the copy "+
			"may lack: stop them, delete the imported keys, and run the command again")
	}
}

func (m *memcachedSource) Close() error {
	if m.copies != nil {
		m.copies.Close()
	}
	m.MemcachedReader.Close()
	return nil
}

// kumofsSource reads the data files of kumofs, another distributed key-value store.
type kumofsSource struct{ *kumofs.Reader }

func (k kumofsSource) CountSkipped(summary *ImportSummary) {
	summary.Deleted = k.Counts.Deleted
	summary.Superseded = k.Counts.Superseded
	summary.Mismatched = k.Counts.Mismatched
	summary.CorruptBytes = k.Counts.CorruptBytes
	summary.NoPrefix = k.Counts.NoPrefix
}

// jsonLinesSource reads several JSON Lines files in order.
type jsonLinesSource struct {
	ctx        context.Context // Interrupts a read
	paths      []string        // The current file, and those after it
	in         io.Reader       // Read for the path "-"
	file       *os.File        // The current file, or nil for "-"
	r          *records.Reader
	bytesDone  int64 // Total size of the finished files
	totalBytes int64 // 0 if unknown

	isConditional bool // --if-unchanged: a record replaces only the version that its line names with "cas"
}

func openJSONLines(ctx context.Context, paths []string, in io.Reader, isConditional bool) (*jsonLinesSource, error) {
	l := &jsonLinesSource{ctx: ctx, paths: paths, in: in, isConditional: isConditional}
	for _, path := range paths {
		if path == "-" {
			l.totalBytes = 0
			break
		}
		info, err := os.Stat(path)
		if err != nil {
			return nil, err
		}
		if info.IsDir() {
			return nil, command.UsageErrorf("%s is a directory", path)
		}
		l.totalBytes += info.Size()
	}
	return l, l.openNext()
}

func (l *jsonLinesSource) openNext() (err error) {
	in := l.in
	if l.paths[0] != "-" {
		path := l.paths[0]
		l.file, err = callInterruptibly(l.ctx, func() (*os.File, error) { return os.Open(path) })
		if err != nil {
			return err
		}
		in = l.file
	}
	l.r = records.NewReader(&interruptibleReader{ctx: l.ctx, in: in})
	l.r.IsConditional = l.isConditional
	return nil
}

func (l *jsonLinesSource) Read() (*records.Record, error) {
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
		l.bytesDone += l.r.BytesRead()
		if err := l.Close(); err != nil {
			return nil, err
		}
		l.paths = l.paths[1:]
		if err := l.openNext(); err != nil {
			return nil, err
		}
	}
}

func (l *jsonLinesSource) Progress() (done, all int64) {
	return l.bytesDone + l.r.BytesRead(), l.totalBytes
}

func (l *jsonLinesSource) CountSkipped(*ImportSummary) {}

func (l *jsonLinesSource) Close() error {
	if l.file == nil {
		return nil
	}
	err := l.file.Close()
	l.file = nil
	return err
}
