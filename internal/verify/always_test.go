package verify_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/verify"
)

// A node keeps what is promised of always writable keys. One that acknowledges a change and
// forgets it is found out, and one that does not know what the other does.
func TestAlways(t *testing.T) {
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.MemoryBytes = t.TempDir(), node.StoreMemory, 64<<20
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.RequestTimeout, cfg.Log = patience, slog.New(slog.DiscardHandler)
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(t.Context()); err != nil && t.Context().Err() == nil {
			t.Error(err)
		}
	})
	if _, err := n.Operator().SetNamespace(t.Context(), api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1}); err != nil {
		t.Fatal(err)
	}
	honest := n.HTTPAddr().String()
	var puts atomic.Int64
	behind := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: honest})
	forgetful := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && puts.Add(1)%10 == 0 {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		behind.ServeHTTP(w, r)
	}))
	defer forgetful.Close()
	ignorant := httptest.NewServer(http.NotFoundHandler())
	defer ignorant.Close()

	for name, c := range map[string]struct {
		nodes         []string
		apart, broken string
	}{
		"honest":    {nodes: []string{honest}},
		"forgetful": {[]string{strings.TrimPrefix(forgetful.URL, "http://")}, "", " is lost: "},
		"ignorant":  {[]string{honest, honest, strings.TrimPrefix(ignorant.URL, "http://")}, strings.TrimPrefix(ignorant.URL, "http://") + " returns []", ""},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			k, err := verify.RunEventual(ctx, verify.Config{
				HTTPAddrs: c.nodes, Endpoints: []string{n.ClientAddr().String()}, Duration: patience, Clients: 6, Prefix: "cart:" + name, Seed: 1, Timeout: patience,
				OnProgress: func(c verify.Counts) {
					if c.Completed >= 500 {
						stop()
					}
				},
			})
			if err != nil || k.NotApplied+k.InDoubt > 0 {
				t.Fatalf("%+v: %v", k, err)
			}
			for _, got := range [][2]string{{strings.Join(k.Diverged, "\n"), c.apart}, {strings.Join(k.Violations, "\n"), c.broken}} {
				if !strings.Contains(got[0], got[1]) || (got[0] == "") != (got[1] == "") {
					t.Errorf("%q and not %q", got[0], got[1])
				}
			}
			if resp, err := http.Get("http://" + honest + "/v1/keys/cart:" + name + "0"); err != nil || resp.StatusCode != http.StatusNotFound || resp.Body.Close() != nil {
				t.Errorf("a cart is left: %v, %v", resp, err)
			}
		})
	}
}
