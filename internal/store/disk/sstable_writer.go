package disk

import (
	"bytes"
	"errors"
	"slices"
	"sync"

	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// writeTable durably writes sorted runs to an SSTable.
func (e *Engine) writeTable(path string, runs []*sortedRun) error {
	ing := &e.ingest
	f, err := e.guard.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	buf := ing.buffers.Get().(*[]byte)
	defer ing.buffers.Put(buf)
	w := sstable.NewWriter(&tableWriter{f: f, buf: buf}, ing.writerOptions)
	err = appendRuns(w, runs)
	return errors.Join(err, w.Close())
}

// appendRuns appends the records of sorted runs in the order of their keys.
func appendRuns(w *sstable.Writer, runs []*sortedRun) error {
	for len(runs) > 0 {
		n, _ := overlappingPrefix(runs)
		if err := appendOverlapping(w, runs[:n]); err != nil {
			return err
		}
		runs = runs[n:]
	}
	return nil
}

func appendOverlapping(w *sstable.Writer, runs []*sortedRun) error {
	if len(runs) > 1 {
		return appendMerged(w, runs)
	}
	r := runs[0]
	for i := range r.entries {
		x := &r.entries[i]
		if err := w.Set(r.keyOf(x), r.recordOf(x)); err != nil {
			return err
		}
	}
	return nil
}

// appendMerged appends the records of overlapping runs in key order. No key is in two runs, because
// the later run's builder saw the earlier run.
func appendMerged(w *sstable.Writer, runs []*sortedRun) error {
	type record struct{ key, value []byte }
	var all []record
	for _, r := range runs {
		for i := range r.entries {
			all = append(all, record{r.keyOf(&r.entries[i]), r.recordOf(&r.entries[i])})
		}
	}
	slices.SortFunc(all, func(a, b record) int { return bytes.Compare(a.key, b.key) })
	for _, rec := range all {
		if err := w.Set(rec.key, rec.value); err != nil {
			return err
		}
	}
	return nil
}

// tableWriter buffers the writes of an SSTable for ingestion. It is not throttled, because writers
// wait for it.
type tableWriter struct {
	f   vfs.File
	buf *[]byte
}

const tableBufferSize = 1 << 20

func newTableBuffers() sync.Pool {
	return sync.Pool{New: func() any { b := make([]byte, 0, tableBufferSize+tableBufferSize/8); return &b }}
}

func (w *tableWriter) Write(p []byte) error {
	*w.buf = append(*w.buf, p...)
	if len(*w.buf) < tableBufferSize {
		return nil
	}
	return w.flush()
}

func (w *tableWriter) flush() error {
	_, err := w.f.Write(*w.buf)
	*w.buf = (*w.buf)[:0]
	return err
}

func (w *tableWriter) Finish() error {
	err := w.flush()
	if err == nil {
		err = w.f.Sync()
	}
	return errors.Join(err, w.f.Close())
}

func (w *tableWriter) Abort() {
	*w.buf = (*w.buf)[:0]
	_ = w.f.Close() // The caller removes the file
}
