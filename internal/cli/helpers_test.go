package cli

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"flag"
	"io"
	"log/slog"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"unkai/internal/api"
	"unkai/internal/cli/command"
	"unkai/internal/cli/servercmd"
	"unkai/internal/cli/workloadcmd"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/errcode"
	"unkai/internal/health/verdict"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

var update = flag.Bool("update", false, "rewrite the files in testdata and the generated pages in docs/reference")

// Short names for the exit codes, which nearly every test checks.
const (
	exitOK         = command.ExitOK
	exitFailed     = command.ExitFailed
	exitUsage      = command.ExitUsage
	exitConflict   = command.ExitConflict
	exitNoQuorum   = command.ExitNoQuorum
	exitUnverified = command.ExitUnverified
	exitRemoved    = command.ExitRemoved
	exitNotFound   = command.ExitNotFound
	exitInDoubt    = command.ExitInDoubt
	exitSiblings   = command.ExitSiblings
	exitAfterSave  = command.ExitAfterSave
	exitSignal     = command.ExitSignal
)

// testApp runs commands with fake streams, environment and signals.
type testApp struct {
	hangups     chan os.Signal
	memoryLimit int64
	in          string
	out, err    syncBuffer
	env         map[string]string
	terminal    bool
	signals     chan os.Signal
	start       func(context.Context, node.Config) (command.Server, error)
}

// mustRun runs a command, checks its exit code, and returns its output.
func (s *testApp) mustRun(t *testing.T, want int, args ...string) (stdout, stderr string) {
	t.Helper()
	if got := s.run(args...); got != want {
		t.Fatalf("%q: exit code %d, want %d\n%s%s", args, got, want, &s.out, &s.err)
	}
	return s.out.String(), s.err.String()
}

func (s *testApp) run(args ...string) int {
	o := &command.App{
		In: strings.NewReader(s.in), Out: &s.out, Err: &s.err, Env: fakeEnv(s.env), Terminal: s.terminal,
		NotifySignals:  func() (<-chan os.Signal, func()) { return s.signals, func() {} },
		NotifyHangups:  func() <-chan os.Signal { return s.hangups },
		MemoryLimit:    func() int64 { return s.memoryLimit },
		StartNode:      s.start,
		PhysicalMemory: func() int64 { return 64 << 30 },
		Environ: func() (all []string) {
			for name, value := range s.env {
				all = append(all, name+"="+value)
			}
			return all
		},
	}
	return run(o, args)
}

// syncBuffer is a buffer that is safe for concurrent use.
type syncBuffer struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

func newTestApp() *testApp { return &testApp{signals: make(chan os.Signal, 2)} }

// runExpecting runs a command, checks its exit code, and returns stdout and stderr on one line.
func runExpecting(t *testing.T, code int, args ...string) string {
	t.Helper()
	stdout, stderr := newTestApp().mustRun(t, code, args...)
	return strings.Join(strings.Fields(stdout+" "+stderr), " ")
}

// sortedOutput runs a command and returns its output lines, sorted. It omits the CAS uniques of an export, which
// differ between clusters.
func sortedOutput(t *testing.T, args ...string) []string {
	t.Helper()
	out, _ := newTestApp().mustRun(t, exitOK, args...)
	lines := strings.Split(casFields.ReplaceAllString(strings.TrimSpace(out), ""), "\n")
	slices.Sort(lines)
	return lines
}

var casFields = regexp.MustCompile(`,"cas(_expires)?":"[^"]*"`)

func fakeEnv(vars map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) {
		v, ok := vars[name]
		return v, ok
	}
}

// checkContains checks that text contains each of want, ignoring differences in white space.
func checkContains(t *testing.T, what, text string, want ...string) {
	t.Helper()
	words := func(s string) string { return " " + strings.Join(strings.Fields(s), " ") + " " }
	for _, w := range want {
		if !strings.Contains(words(text), strings.TrimSpace(words(w))) {
			t.Errorf("%s does not contain %q:\n%s", what, w, text)
		}
	}
}

func writeTempFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "unkai.toml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// fakeNode is an HTTP server that returns scripted responses and records the requests.
type fakeNode struct {
	mu      sync.Mutex
	sent    []string
	address string
}

func (f *fakeNode) countRequests(what string) (n int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, s := range f.sent {
		if strings.HasPrefix(s, what) {
			n++
		}
	}
	return n
}

// startFakeNode starts a fakeNode. respond receives "METHOD PATH", the body, and the number of
// earlier requests for that route.
func startFakeNode(t *testing.T, respond func(path, body string, before int) (int, string)) *fakeNode {
	t.Helper()
	f := &fakeNode{}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		b, err := io.ReadAll(r.Body)
		if err != nil {
			t.Error(err)
		}
		if r.Method == http.MethodPost && r.Header.Get("Content-Type") != "application/json" {
			t.Errorf("%s: content type %q", r.URL.Path, r.Header.Get("Content-Type"))
		}
		f.mu.Lock()
		before := 0
		for _, s := range f.sent {
			if strings.HasPrefix(s, r.Method+" "+r.URL.Path+" ") {
				before++
			}
		}
		f.sent = append(f.sent, r.Method+" "+r.URL.Path+" "+string(b))
		f.mu.Unlock()
		code, text := respond(r.Method+" "+r.URL.Path, string(b), before)
		switch {
		case code == http.StatusOK && r.URL.Path == "/v1/status", code == http.StatusOK && r.URL.Path == "/v1/nodes":
			text = addVerdict(t, r.URL.Path, text)
		case strings.Contains(text, "has changed"):
			w.Header().Set(api.CodeHeader, string(errcode.TopologyChanged))
		case strings.Contains(text, api.ErrCleanupPending.Error()):
			w.Header().Set(api.CodeHeader, string(errcode.CleanupPending))
		}
		w.WriteHeader(code)
		_, _ = w.Write([]byte(text)) // The command under test reports a short response
	}))
	t.Cleanup(s.Close)
	f.address = strings.TrimPrefix(s.URL, "http://")
	return f
}

// serveRoute starts an HTTP server with a fixed response for one path, and returns its address.
func serveRoute(t *testing.T, path string, code int, body string) string {
	t.Helper()
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if (r.URL.Path == "/v1/nodes" || r.URL.Path == "/") && path != r.URL.Path { // Commands look up node names, and detect gateways
			http.NotFound(w, r)
			return
		}
		if r.URL.Path != path {
			t.Errorf("unexpected request for %s", r.URL)
		}
		w.WriteHeader(code)
		_, _ = w.Write([]byte(addVerdict(t, path, body))) // The command under test reports a short response
	}))
	t.Cleanup(s.Close)
	return strings.TrimPrefix(s.URL, "http://")
}

// testRequestTimeout outlasts a stall of the machine.
const testRequestTimeout = 20 * time.Second

// StartNode starts a single-node cluster in memory, after applying configure to its settings.
// With -short it skips the test, which leaves the tests against fake nodes.
func startNode(t *testing.T, configure ...func(*node.Config)) *node.Node {
	t.Helper()
	testenv.SkipIfShort(t)
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.MemoryBytes, cfg.Buckets = t.TempDir(), node.StoreMemory, 16<<20, 16
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0"
	cfg.RequestTimeout = testRequestTimeout
	cfg.Log = slog.New(slog.DiscardHandler)
	for _, f := range configure {
		f(&cfg)
	}
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := n.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	})
	return n
}

func httpFlag(n *node.Node) string { return "--http=" + n.HTTPAddr().String() }

func endpointFlag(n *node.Node) string { return "--endpoint=" + n.ClientAddr().String() }

func clientOf(n *node.Node) adminclient.Client {
	return adminclient.Client{Address: n.HTTPAddr().String()}
}

// sendMemcached sends a request and returns the reply up to and including the line end.
func sendMemcached(t *testing.T, address, request, end string) string {
	t.Helper()
	c, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = c.Close() }()
	if _, err := io.WriteString(c, request+"\r\n"); err != nil {
		t.Fatal(err)
	}
	var all strings.Builder
	for r := bufio.NewReader(c); ; {
		line, err := r.ReadString('\n')
		all.WriteString(line)
		if err != nil || strings.TrimSpace(line) == end {
			return all.String()
		}
	}
}

// addVerdict adds the verdict to a scripted status or node list that has none. A node list also gets an empty
// "survival" if it has none.
func addVerdict(t *testing.T, path, text string) string {
	var status api.Status
	var list api.NodeList
	var added struct {
		api.Verdict
		FaultTolerance *api.FaultTolerance `json:"survival,omitempty"`
	}
	switch {
	case strings.Contains(text, `"findings"`):
		return text
	case path == "/v1/status" && json.Unmarshal([]byte(text), &status) == nil:
		findings := slices.Concat(verdict.ListProcessFindings(&status), verdict.ListClusterFindings(&status))
		added.Verdict = verdict.New(verdict.Input{Tolerance: status.FaultTolerance, Findings: findings,
			Advice: status.NextStep})
	case path != "/v1/nodes" || json.Unmarshal([]byte(text), &list) != nil:
		return text
	case list.FaultTolerance == nil:
		added.FaultTolerance = new(api.FaultTolerance)
		added.Verdict = verdict.New(verdict.Input{})
	default:
		added.Verdict = verdict.New(verdict.Input{Tolerance: list.FaultTolerance,
			Findings: verdict.ListFaults(list.FaultTolerance)})
	}
	fields, err := json.Marshal(added)
	if err != nil {
		t.Error(err)
	}
	rest := strings.TrimPrefix(strings.TrimSpace(text), "{")
	if rest == "}" {
		return string(fields)
	}
	return strings.TrimSuffix(string(fields), "}") + "," + rest
}

// findCommand returns a server or workload command as its package declares it, outside the tree.
func findCommand(a *command.App, name string) *cobra.Command {
	all := slices.Concat(servercmd.Commands(a), workloadcmd.Commands(a))
	return all[slices.IndexFunc(all, func(cmd *cobra.Command) bool { return cmd.Name() == name })]
}

// listEnumValues returns the values of a flag that accepts only a fixed set, and nil for other flags.
func listEnumValues(f *pflag.Flag) []string {
	if values := strings.Split(f.Value.Type(), "|"); len(values) > 1 {
		return values
	}
	return nil
}
