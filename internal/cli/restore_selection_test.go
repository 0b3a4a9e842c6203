package cli

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// startRejectingProxy returns the --http flag of a proxy for n that rejects some requests as invalid.
func startRejectingProxy(t *testing.T, n *node.Node, rejects func(*http.Request) bool) string {
	proxy := testenv.NewTransparentProxy(n.HTTPAddr().String())
	proxy.Transport = &http.Transport{DisableKeepAlives: true}
	// A command that learned the node's own address could bypass the proxy.
	proxy.ModifyResponse = func(r *http.Response) error {
		if r.Request.URL.Path != "/v1/nodes" {
			return nil
		}
		body, err := io.ReadAll(r.Body)
		body = bytes.ReplaceAll(body, []byte(n.HTTPAddr().String()), []byte("off"))
		r.Header.Del("Content-Length")
		err = errors.Join(err, r.Body.Close())
		r.Body = io.NopCloser(bytes.NewReader(body))
		return err
	}
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if rejects(r) {
			http.Error(w, "rejected by the test", http.StatusBadRequest)
			return
		}
		proxy.ServeHTTP(w, r)
	}))
	t.Cleanup(s.Close)
	return "--http=" + s.Listener.Addr().String()
}

func TestRestoreNamedKeys(t *testing.T) {
	source, target, dir := startNode(t), startNode(t), t.TempDir()
	for _, prefix := range []string{"user:", "other:"} {
		runExpecting(t, exitOK, "namespace", "set", prefix, "--hash-tags", httpFlag(source))
	}
	for _, key := range []string{"user:1", "user:10", "a,b", "other:1"} {
		runExpecting(t, exitOK, "set", key, "old", httpFlag(source))
	}
	runExpecting(t, exitOK, "backup", dir, httpFlag(source))
	runExpecting(t, exitOK, "restore", dir, "--key=user:1", "--key=a,b", httpFlag(target))
	if got := sortedOutput(t, "keys", httpFlag(target)); !slices.Equal(got, []string{"a,b", "user:1"}) {
		t.Errorf("restored %q", got)
	}
	if list := runExpecting(t, exitOK, "namespace", "list", httpFlag(target)); !strings.Contains(list, "user:") || strings.Contains(list, "other:") {
		t.Errorf("the namespaces are\n%s", list)
	}
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, "--key=user:1", "--key=user:2", httpFlag(target)), `["user:2"]`)
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, "--prefix=usr:", httpFlag(target)), `no key with prefix "usr:"`)
}

// The cluster cannot set --hash-tags while a node is down. It would accept the namespace without the setting.
func TestRestoreStoresNoKeyWithoutHashTags(t *testing.T) {
	testenv.SkipIfShort(t)
	source, target, dir := startNode(t), startNode(t), t.TempDir()
	runExpecting(t, exitOK, "namespace", "set", "limit:", "--hash-tags", httpFlag(source))
	runExpecting(t, exitOK, "set", "limit:{a}1", "v", httpFlag(source))
	runExpecting(t, exitOK, "backup", dir, httpFlag(source))
	degraded := startRejectingProxy(t, target, func(r *http.Request) bool {
		body, err := io.ReadAll(r.Body)
		r.Body = io.NopCloser(bytes.NewReader(body))
		return err != nil || bytes.Contains(body, []byte("hash_tags"))
	})
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, degraded, endpointFlag(target)), "no keys were restored")
	runExpecting(t, exitOK, "restore", dir, httpFlag(target))
	checkContains(t, "the namespaces", runExpecting(t, exitOK, "namespace", "list", "--json", httpFlag(target)), "hash_tags")

	// A restore of release 0.7.0 has left the namespace without the setting.
	target = startNode(t)
	runExpecting(t, exitOK, "namespace", "set", "limit:", "--max-ttl=1h", httpFlag(target))
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, httpFlag(target)), "with --hash-tags", "no keys were restored")
}

// The backup has the hashes from before the namespace got --hash-tags.
func TestRestoreSelectsKeysByCurrentBucket(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	loss := &api.DataLoss{Lost: []int{0, 1, 2, 3, 4, 5, 6, 7}}
	var keys, want []string
	var sets strings.Builder
	for i := range 50 {
		keys = append(keys, fmt.Sprintf("limit:{%d}a", i))
		fmt.Fprintf(&sets, "set %s 0 0 1\r\nv\r\n", keys[i])
	}
	sendMemcached(t, n.ClientAddr().String(), sets.String()+"mn", "MN")
	runExpecting(t, exitOK, "backup", dir, httpFlag(n))
	sendMemcached(t, n.ClientAddr().String(), "flush_all", "OK")
	runExpecting(t, exitOK, "namespace", "set", "limit:", "--hash-tags", httpFlag(n))
	for _, key := range keys {
		at, _, err := clientOf(n).Locate(t.Context(), key)
		if err != nil {
			t.Fatal(err)
		}
		if slices.Contains(loss.Lost, at.Bucket) {
			want = append(want, key)
		}
	}
	runExpecting(t, exitOK, "restore", dir, "--lost-buckets", reportDataLoss(t, n, loss), endpointFlag(n))
	if got := sortedOutput(t, "keys", httpFlag(n)); !slices.Equal(got, slices.Sorted(slices.Values(want))) {
		t.Errorf("restored %q, want %q", got, want)
	}
}
