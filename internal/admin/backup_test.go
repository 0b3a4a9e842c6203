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

// No page in a browser gets all keys, whatever name it has made to point here.
func TestNoBrowserCopiesKeys(t *testing.T) {
	s := New(Config{Status: always(serving()), Log: slog.New(slog.DiscardHandler), Backup: func() BackupSource {
		t.Error("a page is answered")
		return nil
	}})
	for header, value := range map[string]string{"Origin": "http://example.com", "Sec-Fetch-Site": "same-origin"} {
		w := httptest.NewRecorder()
		r := httptest.NewRequest("POST", "/v1/backup?part=0", nil)
		r.Header.Set(header, value)
		s.http.Handler.ServeHTTP(w, r)
		if w.Code != 403 || !strings.Contains(w.Body.String(), "web pages") {
			t.Errorf("with %s: %d %s", header, w.Code, w.Body)
		}
	}
}

// slowly is a backup that goes on when what it has written has arrived.
type slowly struct{ arrived chan struct{} }

func (s slowly) WritePart(_ context.Context, _ *backup.Request, w io.Writer) error {
	_, err := io.WriteString(w, "so far")
	<-s.arrived
	return err
}

// However little there is of a part, it is sent at once: it says that the node is at work.
func TestPartsAreSentAtOnce(t *testing.T) {
	b := slowly{make(chan struct{})}
	s := New(Config{Status: always(serving()), Log: slog.New(slog.DiscardHandler), Backup: func() BackupSource { return b }})
	addr, served := listen(t, s)
	r, err := http.NewRequestWithContext(t.Context(), http.MethodPost, "http://"+addr+"/v1/backup?part=0", http.NoBody)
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
