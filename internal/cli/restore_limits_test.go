package cli

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"unkai/internal/backup"
	"unkai/internal/base/wait"
	"unkai/internal/connect/adminclient"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/migrate/loader"
	"unkai/internal/tools/restore"
)

func TestRestoreAppliesLimitsAfterKeys(t *testing.T) {
	testenv.SkipIfShort(t)
	source, dir := startNode(t), t.TempDir()
	runExpecting(t, exitOK, "namespace", "set", "cart:", "--r=1", "--w=1", "--yes", httpFlag(source))
	const permanent = "set s:1 0 0 1\r\nx\r\nset cart:1 0 0 1\r\nx\r\n"
	sendMemcached(t, source.ClientAddr().String(), permanent+"set s:2 0 0 1\r\nx\r\nset other 0 0 1\r\nx\r\nmn", "MN")
	for _, prefix := range []string{"", "s:", "cart:"} {
		runExpecting(t, exitOK, "namespace", "set", prefix, "--yes", "--max-ttl=1h", "--max-bytes=1m", httpFlag(source))
	}
	ops, app := addLogin(t, source, "ops", "secret1", "read", "write", "operate"), addLogin(t, source, "app", "secret2", "write")
	changeUser(t, source, "require", "")
	runExpecting(t, exitOK, "backup", dir, httpFlag(source), ops)
	describe := func(n *node.Node) string {
		s, err := restore.ReadNodeSettings(t.Context(), clientOf(n).WithLogin(&adminclient.Login{Name: "ops", Password: "secret1"}))
		if err != nil {
			t.Fatal(err)
		}
		s.Epoch = 0 // Each cluster has its own
		return fmt.Sprintf("%+v %s", s, sortedOutput(t, "export", httpFlag(n), ops))
	}
	check := func(target *node.Node, login ...string) {
		t.Helper()
		runExpecting(t, exitOK, append([]string{"restore", dir, endpointFlag(target)}, login...)...)
		if got, want := describe(target), describe(source); got != want {
			t.Errorf("got  %s\nwant %s", got, want)
		}
	}
	check(startNode(t))
	check(startNode(t), app)

	// A truncated stream must not leave limits that apply to the repeated restore.
	stream, _ := newTestApp().mustRun(t, exitOK, "backup", "-", httpFlag(source), ops)
	target := startNode(t)
	checkContains(t, "note", runExpecting(t, exitFailed, "restore", writeTempFile(t, stream[:len(stream)*3/4]), endpointFlag(target)), "has no limits until")
	check(target, ops)

	// A restore that is killed has restored the settings and some keys.
	target = startNode(t)
	from, err := backup.OpenIterator(dir)
	if err != nil {
		t.Fatal(err)
	}
	killed := restore.Target{Loader: &loader.Config{Endpoints: []string{target.ClientAddr().String()}}, Report: func(string) {}}
	if err := errors.Join(killed.RestoreSettings(t.Context(), from), from.Close()); err != nil {
		t.Fatal(err)
	}
	sendMemcached(t, target.ClientAddr().String(), "set login 0 0 11\r\napp secret2\r\n"+permanent+"mn", "MN")
	check(target, ops)
	checkContains(t, "note", runExpecting(t, exitOK, "restore", dir, endpointFlag(target), ops), `namespace "s:" has --max-ttl=1h in this cluster`)
}

func TestImportContinuesAfterFullNamespace(t *testing.T) {
	testenv.SkipIfShort(t)
	n := startNode(t)
	runExpecting(t, exitOK, "namespace", "set", "full:", "--max-bytes=1k", httpFlag(n))
	// The node enforces the limit once it has counted its keys.
	oversized := "set full:x 0 0 2000\r\n" + strings.Repeat("x", 2000) + "\r\ndelete full:x\r\nmn"
	for start := time.Now(); !strings.HasPrefix(sendMemcached(t, n.ClientAddr().String(), oversized, "MN"), "SERVER_ERROR out of memory storing object\r\n"); {
		if err := wait.Sleep(t.Context(), 20*time.Millisecond); err != nil || time.Since(start) > time.Minute {
			t.Fatal("the limit is not enforced")
		}
	}
	var lines strings.Builder
	for i := range 3000 {
		fmt.Fprintf(&lines, `{"key":"full:%d","value":"v"}`+"\n"+`{"key":"other:%[1]d","value":"v"}`+"\n", i)
	}
	checkContains(t, "error", runExpecting(t, exitFailed, "import", "json", writeTempFile(t, lines.String()), endpointFlag(n)), `namespace "full:" is full: its --max-bytes is 1024`)
	if got := len(sortedOutput(t, "keys", "other:", httpFlag(n))); got != 3000 {
		t.Errorf("%d other keys were stored", got)
	}
}
