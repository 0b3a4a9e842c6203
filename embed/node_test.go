package embed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"unkai/client"
	"unkai/internal/test/testenv"
)

// listOpenFiles returns the targets of this process's file descriptors.
func listOpenFiles(t *testing.T) string {
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		testenv.SkipOrFailInCI(t, "cannot list open files: %v", err)
	}
	var targets []string
	for _, e := range entries {
		if target, err := os.Readlink("/proc/self/fd/" + e.Name()); err == nil {
			targets = append(targets, target)
		}
	}
	return strings.Join(targets, "\n")
}

// countMappedBytes returns the size of this process's address space.
func countMappedBytes(t *testing.T) (size int64) {
	text, err := os.ReadFile("/proc/self/statm")
	must(t, err)
	must(t, errorOf(fmt.Sscan(string(text), &size)))
	return size * int64(os.Getpagesize())
}

func TestOpenAndCloseLeaveProcessUnchanged(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	var defaultLog bytes.Buffer
	defer slog.SetDefault(slog.Default())
	slog.SetDefault(slog.New(slog.NewTextHandler(&defaultLog, nil)))
	const cacheBytes = 1 << 30 // Far more than the Go runtime maps during the test
	dir, sockets := filepath.Join(t.TempDir(), "new"), strings.Count(listOpenFiles(t), "socket:")
	memoryLimit, procs := debug.SetMemoryLimit(-1), runtime.GOMAXPROCS(0)

	n, err := Open(dir, &Options{RequestTimeout: 10 * time.Second})
	must(t, err)
	must(t, n.Set(t.Context(), newItem("k", "v")))
	if files := listOpenFiles(t); strings.Count(files, "socket:") > sockets || n.ListenAddr()+n.HTTPAddr()+n.PeerAddr() != "" {
		t.Errorf("the node opened a socket:\n%s", files)
	}
	must(t, n.Close())
	n, err = Open(dir, &Options{CacheBytes: cacheBytes, RequestTimeout: 10 * time.Second})
	must(t, err)
	target{Client: n.Client}.wantValue(t, "k", "v")
	mapped := countMappedBytes(t)
	must(t, n.Close())

	if files := listOpenFiles(t); strings.Contains(files, dir) {
		t.Errorf("files are still open:\n%s", files)
	}
	if freed := mapped - countMappedBytes(t); freed < cacheBytes/4 {
		t.Errorf("Close unmapped only %d bytes", freed)
	}
	if debug.SetMemoryLimit(-1) != memoryLimit || runtime.GOMAXPROCS(0) != procs || defaultLog.Len() > 0 {
		t.Errorf("the node changed a runtime setting or used the default logger: %s", &defaultLog)
	}
	if _, pattern := http.DefaultServeMux.Handler(httptest.NewRequest(http.MethodGet, "/debug/pprof/", nil)); pattern != "" {
		t.Errorf("http.DefaultServeMux has the route %q", pattern)
	}
}

func TestCloseDuringCalls(t *testing.T) {
	n := openSmall(t, t.TempDir(), Options{})
	var started, finished sync.WaitGroup
	for _, ctx := range []context.Context{context.Background(), t.Context(), t.Context()} {
		started.Add(1)
		finished.Go(func() {
			callEveryMethod(ctx, n.Client, "k")
			started.Done()
			for !errors.Is(callEveryMethod(ctx, n.Client, "k")[0], client.ErrNotApplied) {
				runtime.Gosched()
			}
		})
	}
	started.Wait()
	for range 2 {
		finished.Go(func() {
			if err := n.Close(); err != nil {
				t.Error(err)
			}
			select {
			case <-n.Done():
			default:
				t.Error("Close returned before the node had stopped")
			}
		})
	}
	finished.Wait()
	must(t, n.Err())
	for _, err := range callEveryMethod(t.Context(), n.Client, "k") {
		wantError(t, err, client.ErrNotApplied)
	}
	wantError(t, n.AddIndex(t.Context(), "k", "field"), errClosed)
}

func TestStoreFailureIsReported(t *testing.T) {
	dir := t.TempDir()
	n, err := startSmall(dir, Options{})
	must(t, err)
	// The store fails when it needs a new write-ahead log file.
	must(t, os.Rename(filepath.Join(dir, "store"), filepath.Join(dir, "moved")))
	eventually(t, "a write fails", func() error {
		if n.Set(t.Context(), client.Item{Key: "k", Value: make([]byte, 1<<20)}) == nil {
			return errors.New("writes succeed")
		}
		return nil
	})
	<-n.Done()
	wantError(t, n.Err(), os.ErrNotExist)
	wantError(t, errorOf(n.Get(t.Context(), "k")), client.ErrNotApplied, os.ErrNotExist)
	wantError(t, n.Close(), os.ErrNotExist)
}

func TestErrorsNameOptions(t *testing.T) {
	used := t.TempDir()
	running := openSmall(t, used, Options{Listen: anyPort})
	missing := filepath.Join(used, "missing")
	for _, test := range []struct {
		dir, want string
		opts      Options
	}{
		{"", "the dir argument", Options{}},
		{used, "in use by another process or embedded node", Options{}},
		{t.TempDir(), "Options.Listen", Options{Listen: running.ListenAddr()}},
		{t.TempDir(), "Options.HTTP", Options{HTTP: running.ListenAddr()}},
		{t.TempDir(), "Options.Peer:", Options{Peer: "no port"}},
		{t.TempDir(), "requires Options.Peer", Options{Join: []string{anyPort}}},
		{t.TempDir(), "Options.Join:", Options{Peer: anyPort, Join: []string{"no port"}}},
		{t.TempDir(), "Options.OpenTimeout", Options{Peer: anyPort, Join: []string{running.ListenAddr()}, OpenTimeout: 50 * time.Millisecond}},
		{t.TempDir(), "Options.TLSKeyFile: requires Options.TLSCertFile", Options{TLSKeyFile: missing}},
		{t.TempDir(), "Options.TLSCertFile", Options{TLSCertFile: missing}},
		{t.TempDir(), "Options.Expect: requires Options.Join", Options{Expect: 3}},
		{t.TempDir(), "Options.Zone", Options{Zone: "\n"}},
		{t.TempDir(), "Options.Weight", Options{Weight: -1}},
		{t.TempDir(), "Options.CacheBytes", Options{CacheBytes: -1}},
		{t.TempDir(), "Options.MaxValueBytes", Options{MaxValueBytes: 1 << 30}},
		{t.TempDir(), "Options.RequestTimeout", Options{RequestTimeout: -1}},
	} {
		if _, err := Open(test.dir, &test.opts); err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), " --") {
			t.Errorf("got error %v, want %q and no flag", err, test.want)
		}
	}
}

func TestHTTPWithoutMemcachedPort(t *testing.T) {
	var log bytes.Buffer
	n := openSmall(t, t.TempDir(), Options{HTTP: anyPort, Logger: slog.New(slog.NewTextHandler(&log, nil))})
	must(t, n.Set(t.Context(), newItem("k", "v")))
	defer http.DefaultClient.CloseIdleConnections()
	resp, err := http.Get("http://" + n.HTTPAddr() + "/v1/keys/k")
	must(t, err)
	defer resp.Body.Close()
	if body, err := io.ReadAll(resp.Body); err != nil || string(body) != "v" {
		t.Errorf("got %s %q, %v", resp.Status, body, err)
	}
	must(t, n.Close())
	if !strings.Contains(log.String(), "msg=serving") {
		t.Errorf("Options.Logger received %q", &log)
	}
}

// A standalone node can become a cluster member, but a member cannot run without a peer port.
func TestClusterMemberRequiresPeer(t *testing.T) {
	dir := t.TempDir()
	must(t, openSmall(t, dir, Options{}).Close())
	first := openSmall(t, dir, Options{Peer: anyPort})
	second := openSmall(t, t.TempDir(), Options{Peer: anyPort, Join: []string{first.PeerAddr()}})
	must(t, second.Set(t.Context(), newItem("k", "v")))
	target{Client: first.Client}.wantValue(t, "k", "v")
	must(t, first.Close())
	if _, err := Open(dir, nil); err == nil || !strings.Contains(err.Error(), "cluster of 2 nodes: set Options.Peer") {
		t.Errorf("got error %v", err)
	}
}

// A node without client ports must respond to the requests with which another node builds its reports.
func TestNodeWithoutClientPortsAppearsInReports(t *testing.T) {
	first := openSmall(t, t.TempDir(), Options{Peer: anyPort, HTTP: anyPort})
	second := openSmall(t, t.TempDir(), Options{Peer: anyPort, Join: []string{first.PeerAddr()}})
	must(t, second.Set(t.Context(), newItem("k", "v")))
	for _, route := range []string{"nodes", "status?confirm", "users", "targets/nodes", "history", "hot", "slow"} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+first.HTTPAddr()+"/v1/"+route,
			nil)
		must(t, err)
		req.Close = true
		resp, err := http.DefaultClient.Do(req)
		must(t, err)
		must(t, resp.Body.Close())
		if resp.StatusCode != http.StatusOK {
			t.Errorf("%s: %s", route, resp.Status)
		}
	}
}
