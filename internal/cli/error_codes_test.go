package cli

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/certs"
	"unkai/internal/core/wire"
)

// Releases up to 24ab650 match on these texts, so servers must keep sending them.
func TestPhrasesThatEarlierReleasesMatch(t *testing.T) {
	for _, test := range []struct{ text, prefix, phrase string }{
		{api.ErrBadRequest.Error() + ": ", "bad request: ", ""},
		{api.ErrConflict.Error() + ": ", "not now: ", ""},
		{api.ErrTopologyChanged.Error(), "not now: ", "has changed"},
		{api.ErrCleanupPending.Error(), "not now: ", "has yet to forget"},
		{certs.TLSRequiredMessage, "", "this port speaks TLS: ask by https://"},
		{wire.ErrMalformed.Error(), "", "a message between nodes is not well formed"},
	} {
		if !strings.HasPrefix(test.text, test.prefix) || !strings.Contains(test.text, test.phrase) {
			t.Errorf("%q must start with %q and contain %q", test.text, test.prefix, test.phrase)
		}
	}
}

func TestPostPrefersCodesToPhrases(t *testing.T) {
	for _, test := range []struct {
		header, text string
		want         api.Code
	}{
		{"topology_changed", "any wording", api.CodeTopologyChanged},
		{"cleanup_pending", "any wording", api.CodeCleanupPending},
		{"conflict", `zone "has changed" is unknown`, api.CodeConflict},
		{"", "not now: the cluster has changed since the plan was made", api.CodeTopologyChanged},
		{"", "not now: a node has yet to forget what it held", api.CodeCleanupPending},
		{"", "not now: job 3 is running", api.CodeConflict},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(api.CodeHeader, test.header)
			http.Error(w, test.text, http.StatusConflict)
		}))
		_, err := post(t.Context(), node.URL, "/v1/jobs", api.JobRequest{}, new(api.Job))
		node.Close()
		if api.CodeOf(err) != test.want || !errors.As(err, new(conflictError)) {
			t.Errorf("%q, %q: code %q of %v, want %q", test.header, test.text, api.CodeOf(err), err, test.want)
		}
	}
}
