package admin

import (
	"context"
	"io"
	"net/http"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
)

// BackupSource gives out the keys of the cluster.
type BackupSource interface {
	// WritePart writes a part. What goes wrong before the first byte is returned.
	WritePart(ctx context.Context, q *backup.Request, w io.Writer) error
}

const (
	backupIndex = `
/v1/backup     POST: one part of a backup, in the format of unkai backup
`
	// maxSums is how long the sums of an earlier backup may be.
	maxSums = 64 << 20
	// partSilence is for how long nothing may be taken of an answer.
	partSilence = time.Minute
)

func (s *Server) backup(w http.ResponseWriter, r *http.Request) {
	if err := notFromPages(r); err != nil {
		s.fail(w, err)
		return
	}
	from := s.cfg.Backup()
	if from == nil {
		s.fail(w, s.notReady())
		return
	}
	s.deadlines(w, partSilence, partSilence)
	q, err := backup.DecodeRequest(r.URL.Query(), http.MaxBytesReader(w, r.Body, maxSums))
	if err != nil {
		s.fail(w, refusal{api.CodeBadRequest, err.Error()})
		return
	}
	out := &patient{w: w, c: http.NewResponseController(w)}
	_ = out.c.SetReadDeadline(time.Time{}) // when it passes, the request counts as given up
	w.Header().Set("Content-Type", "application/octet-stream")
	if err := from.WritePart(r.Context(), &q, out); err != nil && !out.begun {
		s.fail(w, err)
	}
}

// patient is an answer that may take long, as long as it goes on.
type patient struct {
	w     io.Writer
	c     *http.ResponseController
	begun bool
}

func (p *patient) Write(b []byte) (int, error) {
	p.begun = true
	_ = p.c.SetWriteDeadline(time.Now().Add(partSilence)) // a recorder in a test has none
	n, err := p.w.Write(b)
	if err == nil {
		err = p.c.Flush() // what is small says that it goes on
	}
	return n, err
}
