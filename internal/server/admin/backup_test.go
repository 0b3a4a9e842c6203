package admin

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"unkai/internal/backup"
)

// A web page cannot download a backup, even with DNS rebinding.
func TestBackupRejectsWebPages(t *testing.T) {
	s := New(Config{Status: fixedStatus(servingStatus()), Log: slog.New(slog.DiscardHandler), Backup: func() BackupSource {
		t.Error("a request from a web page reached the backup source")
		return nil
	}})
	for header, value := range map[string]string{"Origin": "http://example.com", "Sec-Fetch-Site": "same-origin"} {
		w := httptest.NewRecorder()
		r := httptest.NewRequest("POST", "/v1/backup?part=0&stale=1", nil)
		r.Header.Set(header, value)
		s.http.Handler.ServeHTTP(w, r)
		if w.Code != 403 || !strings.Contains(w.Body.String(), "web pages") {
			t.Errorf("with %s: %d %s", header, w.Code, w.Body)
		}
	}
}

// blockingSource writes a few bytes and blocks until the client has received them.
type blockingSource struct{ arrived chan struct{} }

func (s blockingSource) WritePart(_ context.Context, _ *backup.Request, w io.Writer) error {
	_, err := io.WriteString(w, "so far")
	<-s.arrived
	return err
}

// Even a small write is flushed, which shows the client that the node is alive.
func TestBackupFlushesEachWrite(t *testing.T) {
	b := blockingSource{make(chan struct{})}
	s := New(Config{Status: fixedStatus(servingStatus()), Log: slog.New(slog.DiscardHandler), Backup: func() BackupSource { return b }})
	addr, served := startServing(t, s)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+"/v1/backup?part=0&stale=1",
		http.NoBody)
	if err != nil {
		t.Fatal(err)
	}
	w, err := (&http.Client{Transport: &http.Transport{DisableKeepAlives: true}}).Do(r)
	if err != nil {
		t.Fatal(err)
	}
	got := make([]byte, 6)
	if _, err := io.ReadFull(w.Body, got); err != nil || string(got) != "so far" {
		t.Errorf("%q: %v", got, err)
	}
	close(b.arrived)
	if err := errors.Join(w.Body.Close(), s.Shutdown(t.Context()), <-served); err != nil {
		t.Error(err)
	}
}
