package backup

import (
	"io"
	"os"
)

// bytesPerSync is about one page of a node's response, so the disk sees the same pace as the cluster.
const bytesPerSync = 2 << 20

// NewSyncingWriter returns a writer that fsyncs f after each bytesPerSync. The caller must fsync the rest.
//
// A backup's files grow with the cluster's data. One fsync of a whole file would stall a node on the same disk,
// however slowly the file was written. That node would then throttle the backup to protect its clients.
func NewSyncingWriter(f *os.File) io.Writer { return &syncingWriter{file: f} }

type syncingWriter struct {
	file     *os.File
	unsynced int // Bytes written since the last fsync
}

func (w *syncingWriter) Write(p []byte) (int, error) {
	n, err := w.file.Write(p)
	w.unsynced += n
	if err != nil || w.unsynced < bytesPerSync {
		return n, err
	}
	w.unsynced = 0
	return n, fsync(w.file)
}
