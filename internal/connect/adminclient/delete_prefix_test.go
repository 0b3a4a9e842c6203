package adminclient

import (
	"io"
	"net/http"
	"net/http/httptest"
	"testing"

	"unkai/internal/api"
)

func TestDeletePrefixSucceedsOnlyIfConfirmed(t *testing.T) {
	const step = `{"deleted":1,"fraction":1,"done":false}` + "\n"
	for body, want := range map[string]bool{"": false, step: false, step + `{"error":"no quorum"}`: false, step + `{"done":true}`: true} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }))
		t.Cleanup(server.Close)
		if err := (Client{Address: server.URL}).DeletePrefix(t.Context(), "a", func(api.DeleteProgress) {}); (err == nil) != want {
			t.Errorf("%q: %v", body, err)
		}
	}
}
