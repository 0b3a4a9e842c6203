package salvage

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/layout"
)

// ReadFlushedMetadata returns the metadata in the SSTables. It opens Pebble read-only, which also
// shows that Pebble accepts the manifest, the markers and the options file.
func ReadFlushedMetadata(dir layout.Directory) (raw layout.RawMetadata, err error) {
	db, err := pebble.Open(dir.Path, &pebble.Options{
		FS:                      flushedFS{dir.FS},
		ReadOnly:                true,
		DisableConsistencyCheck: true, // inspection.checkTables checks the SSTables' sizes
		Logger:                  quietLogger{},
		EventListener:           &pebble.EventListener{DataCorruption: func(pebble.DataCorruptionInfo) {}},
	})
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, db.Close()) }()
	// The watermarks sort last among the metadata keys.
	it, err := db.NewIter(&pebble.IterOptions{
		LowerBound: []byte{layout.MetaSpace}, UpperBound: layout.PrefixEnd(layout.WatermarkPrefix()),
	})
	if err != nil {
		return nil, err
	}
	raw = layout.RawMetadata{}
	for it.First(); it.Valid(); it.Next() {
		raw[string(it.Key())] = bytes.Clone(it.Value())
	}
	return raw, it.Close()
}

// flushedFS hides the WAL files and does not create a lock file.
type flushedFS struct{ vfs.FS }

func (f flushedFS) List(dir string) ([]string, error) {
	names, err := f.FS.List(dir)
	return slices.DeleteFunc(names, func(name string) bool { return strings.HasSuffix(name, ".log") }), err
}

func (flushedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }

// quietLogger is the logger of a read-only Pebble, which returns all errors to its caller.
type quietLogger struct{}

func (quietLogger) Infof(string, ...any)              {}
func (quietLogger) Errorf(string, ...any)             {}
func (quietLogger) Fatalf(format string, args ...any) { panic(fmt.Sprintf(format, args...)) }
