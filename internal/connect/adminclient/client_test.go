package adminclient

import (
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
)

func TestPostReturnsTheCodeOfAnError(t *testing.T) {
	for _, test := range []struct {
		header, text string
		want         errcode.Code
	}{
		{"topology_changed", "any wording", errcode.TopologyChanged},
		{"cleanup_pending", "any wording", errcode.CleanupPending},
		{"conflict", `zone "has changed" is unknown`, errcode.Conflict},
	} {
		node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set(api.CodeHeader, test.header)
			http.Error(w, test.text, http.StatusConflict)
		}))
		_, _, err := StartJob.Post(t.Context(), Client{Address: node.URL}, api.JobRequest{})
		node.Close()
		if errcode.Of(err) != test.want || !errors.As(err, new(ConflictError)) {
			t.Errorf("%q, %q: code %q of %v, want %q", test.header, test.text, errcode.Of(err), err, test.want)
		}
	}
}

// The list has each node's address as seen from this machine, without duplicates.
func TestAddresses(t *testing.T) {
	all := []api.Node{
		{Alive: true, Peer: "10.0.0.1:11011", HTTP: "10.0.0.1:11080"},
		{Alive: true, Peer: "10.0.0.2:11011", HTTP: "0.0.0.0:11080"},
		{Alive: true, Peer: "kv-3:11011", HTTP: "[::]:11081"},
		{Alive: true, Peer: "10.0.0.4:11011", HTTP: "127.0.0.1:11080"},
		{Alive: true, Peer: "10.0.0.5:11011", HTTP: "off"},
		{Alive: false, Peer: "10.0.0.6:11011", HTTP: "10.0.0.6:11080"},
	}
	for first, want := range map[string]string{
		"10.0.0.1:11080":  "10.0.0.1:11080 10.0.0.2:11080 kv-3:11081",
		"127.0.0.1:11080": "127.0.0.1:11080 10.0.0.1:11080 10.0.0.2:11080 kv-3:11081",
	} {
		if got := strings.Join(Addresses(first, all), " "); got != want {
			t.Errorf("%s: %s, want %s", first, got, want)
		}
	}
}

func TestRawResponseKeepsUnknownKeys(t *testing.T) {
	const body = `{"state":"serving","findings":[],"added_later":1}`
	node := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, body) }))
	defer node.Close()
	s, raw, err := Client{Address: node.URL}.Status(t.Context())
	if err != nil || s.State != "serving" || string(raw) != body {
		t.Errorf("state %q, raw %s, error %v", s.State, raw, err)
	}
}

func TestFailoverTriesEachNodeAndGivesUp(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, errDown := &Failover{addresses: []string{"a", "b", "c"}}, errors.New("down")
		tried := ""
		err := f.Poll(t.Context(), func(c Client) (bool, error) {
			if tried += c.Address; c.Address != "c" {
				return false, errDown
			}
			return len(tried) == 4, nil
		})
		if err != nil || tried != "abcc" {
			t.Errorf("tried %s: %v", tried, err)
		}
		if err := f.Retry(t.Context(), func(Client) error { return errDown }); !errors.Is(err, errDown) {
			t.Errorf("all nodes are down: %v", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		if err := f.Poll(ctx, func(Client) (bool, error) { cancel(); return false, nil }); !errors.Is(err, context.Canceled) {
			t.Errorf("cancelled: %v", err)
		}
	})
}
