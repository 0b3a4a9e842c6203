package recovery

import (
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// convertToHashTags follows the manual. Most keys move to another part of a backup.
func (c disasterCluster) convertToHashTags(m *harness.Member) {
	file := filepath.Join(c.t.TempDir(), "keys.jsonl")
	c.RunWhenReady(m, "export", "key", "--output", file)
	c.MustRunCLI(m, "delete", "--prefix", "key", "--yes")
	c.MustRunCLI(m, "namespace", "set", "key", "--hash-tags", "--yes")
	harness.RunProgram(c.t, 0, harness.BinaryPath(c.t), "import", "json", file, "--endpoint", m.Addr)
}

// startBackupProxy forwards to a node's HTTP port. It asks allow about each request for a part, and rejects the
// others. It takes that node's place in the list of nodes, because the command would otherwise bypass a proxy that has
// responded slowly.
func startBackupProxy(t *testing.T, m *harness.Member, allow func() bool) *harness.Member {
	proxy := testenv.NewTransparentProxy(m.HTTPAddr)
	server := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/v1/backup" && !allow() {
			http.Error(w, "rejected by the test", http.StatusForbidden)
			return
		}
		r.Header.Del("Accept-Encoding") // ModifyResponse needs plain text
		proxy.ServeHTTP(w, r)
	}))
	address := server.Listener.Addr().String()
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.URL.Path != "/v1/nodes" {
			return nil
		}
		list, err := io.ReadAll(r.Body)
		err = errors.Join(err, r.Body.Close())
		r.Body = io.NopCloser(strings.NewReader(strings.ReplaceAll(string(list), m.HTTPAddr, address)))
		r.Header.Del("Content-Length")
		return err
	}
	server.Start()
	t.Cleanup(server.Close)
	return &harness.Member{Process: &harness.Process{HTTPAddr: address}}
}

func TestInterruptedUpdateAfterConversionKeepsAllKeys(t *testing.T) {
	c, dir := newDisasterCluster(t, 1), t.TempDir()
	node := c.Members[0]
	c.RunWhenReady(node, "backup", dir)
	c.convertToHashTags(node)
	var requests atomic.Int32
	c.ExpectCLI(1, "did not finish", startBackupProxy(t, node, func() bool { return requests.Add(1) < 24 }), "backup",
		dir)

	target := disasterCluster{&harness.Cluster{T: t, Flags: c.Flags}, t}
	target.GrowTo(1)
	target.RunWhenReady(target.Members[0], "restore", dir)
	target.expectAll(target.Members[0], "old")
}

func TestIncompleteUpdateAfterConversionKeepsLostKeys(t *testing.T) {
	c, dir := newDisasterCluster(t, 5), t.TempDir()
	survivor := c.Members[4]
	c.RunWhenReady(survivor, "backup", dir)
	c.convertToHashTags(survivor)
	c.RunWhenReady(survivor, "repair")
	c.runRecover(survivor, c.loseNodes(0, 1, 2))
	c.AwaitReady(survivor)
	c.ExpectCLI(1, "the backup is incomplete", survivor, "backup", dir)
	c.MustRunCLI(survivor, "restore", dir, "--merge")
	c.expectAll(survivor, "old")
}
