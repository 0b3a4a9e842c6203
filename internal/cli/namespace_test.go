package cli

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/node"
	"unkai/internal/tools/restore"
)

func TestSetNamespaceSettings(t *testing.T) {
	n := startNode(t, func(c *node.Config) { c.Zone = "a" })
	set := func(code int, args ...string) string {
		t.Helper()
		return runExpecting(t, code, append([]string{"namespace", "set", httpFlag(n)}, args...)...)
	}
	sendMemcached(t, n.ClientAddr().String(), "set cache:1 0 0 1\r\nx\r\nmn", "MN")
	checkContains(t, "new", set(exitOK, "cache:", "--max-ttl=1d", "--max-bytes=10GB", "--evict"), "strong", "cache: has --max-ttl=1d --max-bytes=10GiB --evict\n")
	checkContains(t, "one setting", set(exitOK, "cache:", "--home=a"), "cache: has --max-ttl=1d --max-bytes=10GiB --evict --home=a\n")
	checkContains(t, "quorums", set(exitOK, "cache:", "--r=2", "--w=3"), "--evict --home=a\n")
	set(exitOK, "cache:", "--max-ttl=1d", "--if-not-exists")
	checkContains(t, "conflict", set(exitConflict, "cache:", "--max-ttl=2d", "--if-not-exists"), "--max-ttl=1d")
	if out := set(exitOK, "cache:", "--max-ttl=0", "--max-bytes=0", "--evict=false", "--home="); strings.Contains(out, " has ") {
		t.Errorf("after clearing:\n%s", out)
	}
	checkContains(t, "local", set(exitOK, "cart:", "--r=1", "--w=1", "--local", "--siblings", "--yes"), "get returns siblings", "cart: has --local")
	set(exitOK, "cart:", "--r=1", "--w=1", "--if-not-exists") // A setting that is not named cannot conflict
	set(exitConflict, "cart:", "--siblings=false", "--if-not-exists")
	checkContains(t, "nothing", set(exitUsage, "x"), "name a setting")
	checkContains(t, "strong", set(exitUsage, "x", "--local"), "always-writable")
	checkContains(t, "zone", set(exitUsage, "x", "--home=b"), `zone "b" has no nodes`)
}

func TestEvictionOfExistingKeysNeedsConfirmation(t *testing.T) {
	n := startNode(t)
	checkContains(t, "default", runExpecting(t, exitUsage, "namespace", "set", "", "--evict", httpFlag(n)), "can be evicted", "--yes")
	runExpecting(t, exitOK, "namespace", "set", "session:", "--evict=false", httpFlag(n))
	runExpecting(t, exitOK, "namespace", "set", "", "--evict", "--yes", httpFlag(n))
	checkContains(t, "remove", runExpecting(t, exitUsage, "namespace", "remove", "session:", httpFlag(n)), "can be evicted", "--yes")
	// This is the request that the last release sends.
	removal := api.NamespaceRequest{Action: "remove", Prefix: "session:"}
	_, _, err := adminclient.ChangeNamespace.Post(t.Context(), clientOf(n), removal)
	if err == nil || !strings.Contains(err.Error(), "allow_eviction") {
		t.Errorf("an unconfirmed request: %v", err)
	}
	runExpecting(t, exitOK, "namespace", "remove", "session:", "--yes", httpFlag(n))
}

func TestTTLLimitOfOtherKeysNeedsConfirmation(t *testing.T) {
	n := startNode(t)
	checkContains(t, "default", runExpecting(t, exitUsage, "namespace", "set", "", "--max-ttl", "1h", httpFlag(n)),
		"expire", "--yes")
	runExpecting(t, exitOK, "namespace", "set", "session:", "--max-ttl", "1h", httpFlag(n))
	runExpecting(t, exitOK, "namespace", "set", "session:keep:", "--max-ttl", "0", httpFlag(n))
	runExpecting(t, exitOK, "namespace", "set", "session:brief:", "--max-ttl", "1m", httpFlag(n))
	runExpecting(t, exitOK, "namespace", "remove", "session:brief:", httpFlag(n))
	checkContains(t, "remove", runExpecting(t, exitUsage, "namespace", "remove", "session:keep:", httpFlag(n)),
		"expire", "--yes")
	runExpecting(t, exitOK, "namespace", "remove", "session:keep:", "--yes", httpFlag(n))
}

func TestRestoreNamespaceSettings(t *testing.T) {
	source, dir := startNode(t, func(c *node.Config) { c.Zone = "a" }), filepath.Join(t.TempDir(), "backup")
	runExpecting(t, exitOK, "namespace", "set", "", "--yes", "--max-ttl=30d", "--home=a", httpFlag(source))
	runExpecting(t, exitOK, "namespace", "set", "cache:", "--max-bytes=1m", "--evict", httpFlag(source))
	runExpecting(t, exitOK, "namespace", "set", "cache:keep:", "--evict=false", httpFlag(source))
	sendMemcached(t, source.ClientAddr().String(), "set cache:1 0 0 1\r\nx\r\nmn", "MN")
	runExpecting(t, exitOK, "backup", dir, httpFlag(source))

	empty := startNode(t, func(c *node.Config) { c.Zone = "a" })
	runExpecting(t, exitOK, "restore", dir, endpointFlag(empty))
	want, err := restore.ReadNodeSettings(t.Context(), clientOf(source))
	got, err2 := restore.ReadNodeSettings(t.Context(), clientOf(empty))
	if err != nil || err2 != nil || !slices.Equal(got.Namespaces, want.Namespaces) {
		t.Errorf("restored %+v, want %+v (%v, %v)", got, want, err, err2)
	}

	used := startNode(t)
	sendMemcached(t, used.ClientAddr().String(), "set cache:precious 0 0 1\r\nx\r\nmn", "MN")
	checkContains(t, "notes", strings.Join(strings.Fields(runExpecting(t, exitOK, "restore", dir, endpointFlag(used))), " "), "not restoring --evict", "not restoring --max-ttl=30d", `zone "a" has no nodes`)
	list := runExpecting(t, exitOK, "namespace", "list", httpFlag(used))
	checkContains(t, "list", list, "cache: has --max-bytes=1MiB\n")
	if strings.Contains(list, "--max-ttl") {
		t.Errorf("the restore capped the TTLs of existing keys:\n%s", list)
	}
}

func TestRestoreWarnsOnlyOfCachesThatReceiveKeys(t *testing.T) {
	n, dir := startNode(t), filepath.Join(t.TempDir(), "backup")
	sendMemcached(t, n.ClientAddr().String(), "set cache:1 0 0 1\r\nx\r\nset cart:1 0 0 1\r\nx\r\nmn", "MN")
	runExpecting(t, exitOK, "backup", dir, httpFlag(n))
	runExpecting(t, exitOK, "namespace", "set", "cache:", "--evict", "--yes", httpFlag(n))
	selections := map[string]bool{"--key=cache:1": true, "--key=cart:1": false, "--prefix=cart:": false}
	for flag, wantsNote := range selections {
		out := runExpecting(t, exitOK, "restore", dir, flag, endpointFlag(n))
		if strings.Contains(out, "is a cache") != wantsNote {
			t.Errorf("restore %s printed:\n%s", flag, out)
		}
	}
}

func TestNamespaceVariablesAreAppliedOrReported(t *testing.T) {
	n := startNode(t)
	app := newTestApp()
	app.env = map[string]string{"UNKAI_HASH_TAGS": "true", "UNKAI_EVICT": "true"}
	_, stderr := app.mustRun(t, exitOK, "namespace", "set", "p:", "--max-ttl", "2h", "--yes", httpFlag(n))
	checkContains(t, "stderr", stderr, "ignoring UNKAI_EVICT")
	checkContains(t, "the namespaces", runExpecting(t, exitOK, "namespace", "list", "--json", httpFlag(n)), `"hash_tags": true`)
}

func TestNamespaceRejectsPrefixOfDatabaseZero(t *testing.T) {
	output := runExpecting(t, exitUsage, "namespace", "set", "@redis:0:cart:", "--hash-tags", httpFlag(startNode(t)))
	checkContains(t, "the error", output, `"cart:"`)
}
