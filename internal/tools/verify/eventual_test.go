package verify_test

import (
	"context"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/verify"
)

// RunEventual passes on a correct node. It detects a node that loses acknowledged writes and a node
// that diverges.
func TestRunEventualDetectsLostWritesAndDivergence(t *testing.T) {
	testenv.SkipIfShort(t)
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.MemoryBytes = t.TempDir(), node.StoreMemory, 64<<20
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.RequestTimeout, cfg.Log = testTimeout, slog.New(slog.DiscardHandler)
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
	nodeAddr := n.HTTPAddr().String()
	var puts atomic.Int64
	proxy := testenv.NewTransparentProxy(nodeAddr)
	lossy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodPut && puts.Add(1)%10 == 0 {
			w.WriteHeader(http.StatusNoContent)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	defer lossy.Close()
	empty := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set(api.CodeHeader, string(errcode.KeyNotFound))
		w.WriteHeader(http.StatusNotFound)
	}))
	defer empty.Close()

	for name, c := range map[string]struct {
		nodes               []string
		diverged, violation string
	}{
		"honest":    {nodes: []string{nodeAddr}},
		"forgetful": {[]string{strings.TrimPrefix(lossy.URL, "http://")}, "", " is lost: "},
		"ignorant":  {[]string{nodeAddr, nodeAddr, strings.TrimPrefix(empty.URL, "http://")}, strings.TrimPrefix(empty.URL, "http://") + " returns []", ""},
	} {
		t.Run(name, func(t *testing.T) {
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			report, err := verify.RunEventual(ctx, verify.Config{
				HTTPAddrs: c.nodes, Endpoints: []string{n.ClientAddr().String()}, Duration: testTimeout, Clients: 6, Prefix: "cart:" + name, Seed: 1, Timeout: testTimeout,
				OnProgress: func(c verify.Counts) {
					if c.Completed >= 500 {
						stop()
					}
				},
			})
			if err != nil || report.NotApplied+report.InDoubt > 0 {
				t.Fatalf("%+v: %v", report, err)
			}
			for _, got := range [][2]string{{strings.Join(report.Diverged, "\n"), c.diverged}, {strings.Join(report.Violations, "\n"), c.violation}} {
				if !strings.Contains(got[0], got[1]) || (got[0] == "") != (got[1] == "") {
					t.Errorf("got %q, want %q", got[0], got[1])
				}
			}
			if resp, err := http.Get("http://" + nodeAddr + "/v1/keys/cart:" + name + "0"); err != nil || resp.StatusCode != http.StatusNotFound || resp.Body.Close() != nil {
				t.Errorf("a cart is left: %v, %v", resp, err)
			}
		})
	}
}
