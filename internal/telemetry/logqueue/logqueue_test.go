package logqueue

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
)

type blockedWriter struct {
	strings.Builder
	unblock chan struct{}
}

func (w *blockedWriter) Write(b []byte) (int, error) {
	<-w.unblock
	return w.Builder.Write(b)
}

func TestBlockedLogDropsAndCountsLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const lines = 3000
		out := &blockedWriter{unblock: make(chan struct{})}
		q, before := New(out), Dropped()
		log := q.Logger(slog.NewTextHandler(q, nil)).With("padding", strings.Repeat("x", 1000))
		for range lines {
			log.Warn("ordinary")
		}
		log.Info(AuditMessage)
		q.Flush() // Gives up
		close(out.unblock)
		q.Flush()
		text, lost := out.String(), int(Dropped()-before)
		if written := strings.Count(text, "msg=ordinary"); lost == 0 || written+lost != lines {
			t.Errorf("%d lines were written and %d dropped, of %d", written, lost, lines)
		}
		for _, want := range []string{"msg=audit", fmt.Sprint("lines=", lost)} {
			if !strings.Contains(text, want) {
				t.Errorf("the log lacks %q", want)
			}
		}
	})
}
