package cli

import (
	"context"
	"encoding/json"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/cli/keycmd"
	"unkai/internal/core/errcode"
	"unkai/internal/gateway"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

func startGateway(t *testing.T, n *node.Node) *gateway.Gateway {
	t.Helper()
	cfg := gateway.DefaultConfig()
	cfg.Join, cfg.Listen, cfg.HTTP, cfg.Log = []string{n.PeerAddr()}, "127.0.0.1:0", "127.0.0.1:0", slog.New(slog.DiscardHandler)
	cfg.RequestTimeout = testRequestTimeout
	gw, err := gateway.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := gw.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return gw
}

func TestKeysAndValuesRoundTrip(t *testing.T) {
	n := startNode(t, func(cfg *node.Config) { cfg.MaxValue, cfg.MemoryBytes = 20<<20, 256<<20 })
	write, read := httpFlag(n), "--http="+startGateway(t, n).HTTPAddr().String()
	for key, value := range map[string]string{
		"k": "hello", "empty": "", "a/b//c/": "-", ".": "\x00\xff\x1b[2J\r\n", "..": "x\n", "a/../b": "1", "two words": "2",
		"-k": "3", "?%2F#+": "4", "\xff\n": "5", strings.Repeat("k", 250): "6",
	} {
		s := newTestApp()
		s.in = value
		if out, _ := s.mustRun(t, exitOK, "set", write, "--", key); out != "" {
			t.Errorf("set %q printed %q", key, out)
		}
		if got, _ := newTestApp().mustRun(t, exitOK, "get", read, "--", key); got != value {
			t.Errorf("get %q: %q, want %q", key, got, value)
		}
		runExpecting(t, exitOK, "delete", read, "--", key)
		runExpecting(t, exitNotFound, "delete", write, "--", key)
		if got, _ := newTestApp().mustRun(t, exitNotFound, "get", write, "--", key); got != "" {
			t.Errorf("get %q printed %q for a missing key", key, got)
		}
	}
	large := strings.Repeat("v", 17<<20) // Above the limit for other responses
	runExpecting(t, exitOK, "set", write, "large", large)
	if got, _ := newTestApp().mustRun(t, exitOK, "get", write, "large"); got != large {
		t.Errorf("got %d bytes, want %d", len(got), len(large))
	}
	checkContains(t, "error", runExpecting(t, exitUsage, "set", write, "k", "-5"), keycmd.DashHelp)
	runExpecting(t, exitUsage, "get", write, "")
}

func TestConditionalWrites(t *testing.T) {
	at := httpFlag(startNode(t))
	s := newTestApp()
	s.env = map[string]string{"UNKAI_CAS": "7", "UNKAI_FLAGS": "true"} // Ignored
	s.mustRun(t, exitOK, "set", at, "k", "", "--if-absent", "--ttl=45d")
	checkContains(t, "error", runExpecting(t, exitConflict, "set", at, "k", "", "--if-absent"), "already exists")
	var got keycmd.GetOutput
	if err := json.Unmarshal([]byte(runExpecting(t, exitOK, "get", at, "k", "--json")), &got); err != nil {
		t.Fatal(err)
	}
	if got.Value == nil || *got.Value != "" || got.MaxAge <= 44*86400 || got.MaxAge > 45*86400 {
		t.Errorf("got %+v", got)
	}
	runExpecting(t, exitOK, "set", at, "k", "\xff", "--cas", got.CAS, "--flags=7")
	checkContains(t, "error", runExpecting(t, exitConflict, "set", at, "k", "lost", "--cas", got.CAS), "comparison failed")
	runExpecting(t, exitConflict, "delete", at, "k", "--cas", got.CAS)
	runExpecting(t, exitNotFound, "set", at, "missing", "v", "--cas", got.CAS)
	runExpecting(t, exitUsage, "set", at, "k", "lost", "--cas", "")
	checkContains(t, "JSON", runExpecting(t, exitOK, "get", at, "k", "--json"), `"value_base64": "/w=="`, `"flags": 7`)
}

func serveKeyResponse(t *testing.T, status int, body string) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if status == 0 {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Unkai-Version", "7")
		if body == "no such key" {
			w.Header().Set(api.CodeHeader, string(errcode.KeyNotFound))
		}
		w.Header().Set("Location", "/elsewhere")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body) // The command under test reports a short response
	}))
	t.Cleanup(s.Close)
	return "--http=" + s.URL
}

func TestKeyCommandOutcomes(t *testing.T) {
	for _, test := range []struct {
		status   int // 0 closes the connection
		body     string
		get, set int
	}{
		{0, "", exitNoQuorum, exitInDoubt},
		{503, "not applied: no quorum", exitNoQuorum, exitNoQuorum},
		{507, "not applied: the store is full", exitNoQuorum, exitNoQuorum},
		{504, "in doubt: timed out", exitNoQuorum, exitInDoubt},
		{503, "a proxy lost its upstream", exitNoQuorum, exitInDoubt},
		{404, "no such key", exitNotFound, exitNotFound},
		{404, "404 page not found", exitFailed, exitFailed},
		{403, "permission denied", exitFailed, exitFailed},
		{302, "", exitFailed, exitFailed},
	} {
		at := serveKeyResponse(t, test.status, test.body)
		runExpecting(t, test.get, "get", at, "k")
		runExpecting(t, test.set, "set", at, "k", "v")
		runExpecting(t, test.set, "delete", at, "k")
	}
	checkContains(t, "error", runExpecting(t, exitNoQuorum, "set", "--http", testenv.RefusingAddr(t), "k", "v"), "not applied:")
}

func TestGetSiblings(t *testing.T) {
	at := serveKeyResponse(t, http.StatusMultipleChoices, `{"values":[{"value":"YQ=="},{"value":"Ygpj"}]}`)
	out, message := newTestApp().mustRun(t, exitSiblings, "get", at, "k")
	if checkContains(t, "error", message, "--siblings", "--cas 7"); out != "" {
		t.Errorf("printed %q", out)
	}
	if out, _ := newTestApp().mustRun(t, exitOK, "get", at, "k", "--siblings"); out != "a\n\"b\\nc\"\n" {
		t.Errorf("printed %q", out)
	}
	checkContains(t, "JSON", runExpecting(t, exitOK, "get", at, "k", "--json"), `"cas": "7", "value": "a"`, `"siblings": [ { "value": "b\nc"`)
}
