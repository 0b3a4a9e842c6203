package admin

import (
	"context"
	"io"
	"net/http"
	"time"

	"unkai/internal/backup"
	"unkai/internal/core/errcode"
)

// BackupSource streams the cluster's keys for a backup.
type BackupSource interface {
	// WritePart writes one part of a backup to w. It returns errors that occur before the first
	// byte, and writes later ones into the stream for the client.
	WritePart(ctx context.Context, req *backup.Request, w io.Writer) error
}

const (
	backupRouteList = `
/v1/backup     POST: one part of a backup, in the format of unkai backup
/v1/backup/completed  POST: record a completed backup for the metrics
/v1/backup/sync  wait until this node has the current settings
`
	// maxBackupRequestBytes limits the request body, which the node holds in memory. An update sends a few hundred
	// KiB of fingerprints.
	maxBackupRequestBytes = 64 << 20
	// backupStallTimeout is how long a backup transfer may make no progress.
	// It frees the connection of a client that has stopped, without limiting the duration of a backup.
	backupStallTimeout = time.Minute
	// backupSyncTimeout is short, because the client then tries another node.
	backupSyncTimeout = 3 * time.Second
)

// handleBackup serves POST /v1/backup. 'unkai backup' divides the keys into parts, and sends one such
// request for each. The response streams the part's records for as long as it makes progress.
func (s *Server) handleBackup(w http.ResponseWriter, r *http.Request) {
	if err := rejectWebPages(r); err != nil {
		s.writeError(w, err)
		return
	}
	source := s.cfg.Backup()
	if source == nil {
		s.writeError(w, s.notReadyError())
		return
	}
	s.setDeadlines(w, backupStallTimeout, backupStallTimeout)
	req, err := backup.DecodeRequest(r.URL.Query(), http.MaxBytesReader(w, r.Body, maxBackupRequestBytes))
	if err != nil {
		s.writeError(w, httpError{errcode.BadRequest, err.Error()})
		return
	}
	out := &streamWriter{w: w, controller: http.NewResponseController(w)}
	out.clearDeadlines()
	w.Header().Set("Content-Type", "application/octet-stream")
	err = source.WritePart(r.Context(), &req, out)
	if err != nil && !out.started {
		s.writeError(w, err)
	}
}

// handleBackupCompleted records the time of a backup. Only the client knows when it has stored all
// parts.
func (s *Server) handleBackupCompleted(ctx context.Context, _ struct{}) (struct{}, error) {
	return struct{}{}, s.cfg.RecordBackup(ctx)
}

// handleBackupSync lets a backup read current settings from the other routes, which return the node's own copy.
func (s *Server) handleBackupSync(ctx context.Context) (struct{}, error) {
	ctx, cancel := context.WithTimeout(ctx, backupSyncTimeout)
	defer cancel()
	return struct{}{}, s.cfg.SyncTopology(ctx)
}

// streamWriter extends the write deadline and flushes on each write, so a response can take
// arbitrarily long while it makes progress.
type streamWriter struct {
	w          io.Writer
	controller *http.ResponseController
	started    bool // The status has been sent, so an error can no longer replace the response
}

// clearDeadlines lets the handler work for any time before it writes. An expired read deadline would
// cancel the request.
func (sw *streamWriter) clearDeadlines() {
	_ = sw.controller.SetReadDeadline(time.Time{}) // Unsupported by httptest.ResponseRecorder.
	_ = sw.controller.SetWriteDeadline(time.Time{})
}

func (sw *streamWriter) Write(b []byte) (int, error) {
	sw.started = true
	_ = sw.controller.SetWriteDeadline(time.Now().Add(backupStallTimeout)) // Unsupported by httptest.ResponseRecorder.
	n, err := sw.w.Write(b)
	if err == nil {
		err = sw.controller.Flush() // Even a small write shows the client that the node is alive.
	}
	return n, err
}
