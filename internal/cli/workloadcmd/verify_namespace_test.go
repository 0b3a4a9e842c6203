package workloadcmd

import (
	"context"
	"encoding/json"
	"encoding/pem"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/core/topology"
)

func TestVerifyNamespaceKeepsTLSOfAnHTTPSAddress(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasPrefix(r.URL.Path, "/v1/keys/") {
			cancel()
		}
		list := api.NamespaceList{Namespaces: []api.Namespace{{Mode: string(topology.Eventual)}}}
		_ = json.NewEncoder(w).Encode(list) // The command may have hung up
	}))
	defer server.Close()
	// The process reads the system's CAs once, so no other test of this package may use them.
	systemCAs := filepath.Join(t.TempDir(), "ca.pem")
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw})
	if err := os.WriteFile(systemCAs, cert, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv("SSL_CERT_FILE", systemCAs)
	app := command.NewApp()
	app.Out, app.Err = io.Discard, io.Discard
	app.Env = func(string) (string, bool) { return "", false }
	cmd := newVerifyCommand(app)
	cmd.SilenceUsage, cmd.SilenceErrors = true, true
	cmd.SetArgs([]string{"--namespace", "cart:", "--http", server.URL})
	if err := cmd.ExecuteContext(ctx); ctx.Err() == nil {
		t.Errorf("no request for a key arrived over TLS: %v", err)
	}
}
