package cli

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/internal/node"
)

// A backup restores the same keys into another cluster.
func TestBackupAndRestore(t *testing.T) {
	a, b := startNode(t), startNode(t)
	from, to := "--http="+a.HTTPAddr().String(), "--http="+b.HTTPAddr().String()
	var text strings.Builder
	for i := range 1000 {
		fmt.Fprintf(&text, "set k%d %d %d 5 noreply\r\nv%04d\r\n", i, i%3, i%2*4000000000, i)
	}
	sendMemcached(t, a.ClientAddr().String(), text.String()+"ms ZCBl 3 b F7\r\n\xff\x00\n\r\nmn", "MN")
	dir := filepath.Join(t.TempDir(), "backup")
	if got := runExpecting(t, exitOK, "backup", dir, from); !strings.HasPrefix(got, "1001 keys read") {
		t.Error(got)
	}
	sendMemcached(t, a.ClientAddr().String(), "set k1 0 0 3\r\nnew\r\ndelete k2\r\nmn", "MN")
	put, err := http.NewRequestWithContext(t.Context(), http.MethodPut, "http://"+a.HTTPAddr().String()+"/v1/keys/k3", strings.NewReader("\xff"))
	if err != nil {
		t.Fatal(err)
	}
	put.Header.Set("Unkai-Terms", `user=joe, city="Paris, Texas"`)
	if w, err := http.DefaultClient.Do(put); err != nil || w.StatusCode != http.StatusNoContent || w.Body.Close() != nil {
		t.Fatal(w, err)
	}
	sortedOutput(t, "backup", dir, from)
	want := sortedOutput(t, "export", from)
	if len(want) != 1000 || !slices.Contains(want, `{"key":"k1","value":"new"}`) || !slices.Contains(want, `{"key":"k3","value_base64":"/w==","terms":"user=joe, city=\"Paris, Texas\""}`) || !slices.Contains(want, `{"key_base64":"ZCBl","value_base64":"/wAK","flags":7}`) && !slices.Contains(want, `{"key":"d e","value_base64":"/wAK","flags":7}`) {
		t.Errorf("%d lines: %.200q", len(want), want)
	}
	if got := sortedOutput(t, "restore", dir, "--dry-run")[0]; got != "1000 keys, no damage found" {
		t.Error(got)
	}
	endpoint := "--endpoint=" + b.ClientAddr().String()
	sortedOutput(t, "restore", dir, endpoint, "--prefix", "k99")
	if got := sortedOutput(t, "export", "k", to); len(got) != 11 {
		t.Errorf("%d keys with the prefix", len(got))
	}
	sortedOutput(t, "restore", dir, endpoint)
	if got := sortedOutput(t, "export", to); !slices.Equal(got, want) {
		t.Errorf("%d lines, want %d", len(got), len(want))
	}

	// A stream is restorable, and a truncated stream is detected.
	s := newTestApp()
	if code := s.run("backup", "-", from, "--prefix", "k99"); code != exitOK {
		t.Fatal(s.err.String())
	}
	stream := newTestApp()
	stream.in = s.out.String()
	if code := stream.run("restore", "-", "--dry-run"); code != exitOK || !strings.HasPrefix(stream.out.String(), "11 keys, no damage found\n") {
		t.Errorf("%d: %s%s", code, stream.out.String(), stream.err.String())
	}
	stream.in = stream.in[:len(stream.in)-1]
	if code := stream.run("restore", "-", "--dry-run"); code != exitFailed {
		t.Errorf("exit code %d", code)
	}
	files, err := filepath.Glob(filepath.Join(dir, "part-00007.*"))
	if err != nil || len(files) != 1 || os.Remove(files[0]) != nil {
		t.Fatal(files, err)
	}
	s = newTestApp()
	if code := s.run("restore", dir, "--dry-run"); code != exitFailed {
		t.Errorf("exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), filepath.Base(files[0])+": missing")
}

func TestBackupDoesNotRetryWhenForbidden(t *testing.T) {
	f := startFakeNode(t, func(path, _ string, _ int) (int, string) {
		if path == "GET /v1/nodes" {
			return http.StatusOK, `{"cluster":"aa","buckets":1}`
		}
		if strings.HasPrefix(path, "GET ") {
			return http.StatusOK, `{"state":"serving"}`
		}
		return http.StatusForbidden, "you may not operate"
	})
	s := newTestApp()
	if code := s.run("backup", t.TempDir(), "--http", f.address); code != exitFailed || f.countRequests("POST /v1/backup") != 1 {
		t.Errorf("exit code %d after %d requests", code, f.countRequests("POST /v1/backup"))
	}
	checkContains(t, "stderr", s.err.String(), "you may not operate")
}

func TestBulkReadsAreAudited(t *testing.T) {
	var log syncBuffer
	n := startNode(t, func(c *node.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
	ops, app := addLogin(t, n, "ops", "secret1", "operate"), addLogin(t, n, "app", "secret2", "read")
	changeUser(t, n, "require", "")
	for _, prefix := range []string{"cart:", "user:"} { // The log shows only declared prefixes
		runExpecting(t, exitOK, "namespace", "set", prefix, "--max-ttl", "1h", httpFlag(n), ops)
	}
	runExpecting(t, exitOK, "export", "cart:", httpFlag(n), ops)
	checkContains(t, "denial", runExpecting(t, exitFailed, "export", httpFlag(n), app), "you may not take backups")
	runExpecting(t, exitOK, "keys", "user:", httpFlag(n), app)
	runExpecting(t, exitFailed, "keys", "user:", httpFlag(n), ops)
	sendMemcached(t, n.ClientAddr().String(), "set login 0 0 11\r\napp secret2\r\nlru_crawler metadump all\r\nlist 17\r\nprefix=a&values=1\r\nmn", "MN")
	checkContains(t, "log", log.String(),
		`action="export keys" target=cart: outcome=ok user=ops`,
		`action="export keys" target="(empty prefix)" outcome=denied user=app`,
		`action="list keys" target=user: outcome=ok user=app`,
		`action="list keys" target=user: outcome=denied user=ops`,
		`action="list keys" target="(empty prefix)" outcome=ok user=app`,
		`action="list keys and values" target=… outcome=ok user=app`)
}
