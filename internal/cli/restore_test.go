package cli

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/errcode"
	"unkai/internal/gateway"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
	"unkai/internal/tools/restore"
)

// addLogin adds a user and returns the --login flag for it.
func addLogin(t *testing.T, n *node.Node, name, password string, can ...string) string {
	t.Helper()
	if _, err := n.Operator().ChangeUsers(t.Context(), api.UserRequest{Action: "add", Name: name, Permissions: can, Password: password}); err != nil {
		t.Fatal(err)
	}
	return "--login=" + writeTempFile(t, name+":"+password+"\n")
}

func changeUser(t *testing.T, n *node.Node, do, name string) {
	t.Helper()
	if _, err := n.Operator().ChangeUsers(t.Context(), api.UserRequest{Action: do, Name: name}); err != nil {
		t.Fatal(err)
	}
}

func usersOf(t *testing.T, n *node.Node) string {
	t.Helper()
	all, err := n.Operator().Users(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	text := fmt.Sprint("required=", all.AuthRequired)
	for _, u := range all.Users {
		text += " " + u.Name + ":" + strings.Join(u.Permissions, ",")
	}
	return text
}

func TestRestoreSettings(t *testing.T) {
	testenv.SkipIfShort(t)
	source, dir := startNode(t), filepath.Join(t.TempDir(), "backup")
	runExpecting(t, exitOK, "namespace", "set", "cart:", "--r=1", "--w=1", "--yes", httpFlag(source))
	runExpecting(t, exitOK, "index", "add", "user:", "city", httpFlag(source))
	runExpecting(t, exitOK, "auto-replace", "30m", httpFlag(source))
	runExpecting(t, exitOK, "job", "throttle", "5MiB", httpFlag(source))
	sendMemcached(t, source.ClientAddr().String(), "ms cart:1 23 V\r\n3 5 0\r\none\r\n2 6 0\r\ntw\r\n\r\nadd cart:n 0 0 1\r\n0\r\nincr cart:n 7\r\nset user:1 0 0 15\r\n{\"city\":\"Oslo\"}\r\nmn", "MN")
	ops, app := addLogin(t, source, "ops", "secret1", "read", "write", "operate"), addLogin(t, source, "app", "secret2", "read", "write")
	reader := addLogin(t, source, "reader", "secret3", "read", "monitor")
	changeUser(t, source, "require", "")
	checkContains(t, "summary", runExpecting(t, exitOK, "backup", dir, httpFlag(source), ops), "1 namespace, 1 index, 3 users, authentication required")
	streamed, _ := newTestApp().mustRun(t, exitOK, "backup", "-", httpFlag(source), ops)
	stream := writeTempFile(t, streamed)
	keys, users := sortedOutput(t, "export", httpFlag(source), ops), usersOf(t, source)
	if len(keys) != 3 || !strings.Contains(keys[0], "siblings") {
		t.Fatal(keys)
	}
	settingsOf := func(n *node.Node) string {
		s, err := restore.ReadNodeSettings(t.Context(), clientOf(n).WithLogin(&adminclient.Login{Name: "ops", Password: "secret1"}))
		if err != nil {
			t.Fatal(err)
		}
		s.Epoch = 0 // Each cluster has its own
		return fmt.Sprintf("%+v", *s)
	}
	noKeys := func(t *testing.T, n *node.Node) {
		t.Helper()
		if got := runExpecting(t, exitOK, "export", httpFlag(n)); got != "" {
			t.Errorf("keys were restored: %s", got)
		}
	}

	for name, args := range map[string][]string{"without login": {dir}, "operator": {dir, ops}, "application user and stream": {stream, app}} {
		t.Run(name, func(t *testing.T) {
			target := startNode(t)
			runExpecting(t, exitOK, append([]string{"restore", endpointFlag(target)}, args...)...)
			runExpecting(t, exitOK, "restore", dir, endpointFlag(target), ops) // a repeated restore changes nothing
			if got := sortedOutput(t, "export", httpFlag(target), ops); !slices.Equal(got, keys) {
				t.Errorf("keys %q, want %q", got, keys)
			}
			if got, want := settingsOf(target), settingsOf(source); got != want {
				t.Errorf("settings %s, want %s", got, want)
			}
			checkContains(t, "query", runExpecting(t, exitOK, "find", "user:", "city=Oslo", httpFlag(target), app), "user:1")
			checkContains(t, "counter", sendMemcached(t, target.ClientAddr().String(), "set a 0 0 11\r\napp secret2\r\nincr cart:n 1\r\nmn", "MN"), "\r\n8\r\n")
		})
	}
	t.Run("bad login changes no access", func(t *testing.T) {
		target := startNode(t)
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpointFlag(target), "--login", writeTempFile(t, "ops:wrong")), "cannot log in")
		noKeys(t, target)
	})
	t.Run("existing users are kept", func(t *testing.T) {
		target := startNode(t)
		own, writer := addLogin(t, target, "ops", "other", "write", "operate"), addLogin(t, target, "app", "other", "write", "monitor")
		changeUser(t, target, "require", "")
		before := usersOf(t, target)
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpointFlag(target), writer), "--keys-only")
		if got := usersOf(t, target); got != before {
			t.Errorf("a user without the operate permission changed the users: %s", got)
		}
		checkContains(t, "note", runExpecting(t, exitOK, "restore", dir, endpointFlag(target), own, "--overwrite"), `keeping user "app"`)
		if got := usersOf(t, target); got != before+" reader:read,monitor" {
			t.Error(got)
		}
	})
	t.Run("prefix", func(t *testing.T) {
		target := startNode(t)
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpointFlag(target), "--prefix=cart:"), "required authentication")
		noKeys(t, target)
		own := addLogin(t, target, "own", "other", "read", "write", "operate")
		changeUser(t, target, "require", "")
		text := runExpecting(t, exitOK, "restore", dir, endpointFlag(target), "--prefix=cart:", own)
		if got := sortedOutput(t, "export", httpFlag(target), own); !slices.Equal(got, keys[:2]) || strings.Contains(text, "index") || strings.Contains(usersOf(t, target), "app") {
			t.Errorf("%q: %s", got, text)
		}
	})
	t.Run("conflicting namespace", func(t *testing.T) {
		target := startNode(t)
		runExpecting(t, exitOK, "namespace", "set", "cart:", "--r=2", "--w=3", "--yes", httpFlag(target))
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpointFlag(target)), `the backup has namespace "cart:"`)
		noKeys(t, target)
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpointFlag(target), "--keys-only"), "siblings")
	})
	t.Run("HTTP address of another cluster", func(t *testing.T) {
		target, other := startNode(t), startNode(t)
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpointFlag(target), httpFlag(other)), "different clusters")
		noKeys(t, target)
	})
	t.Run("UNKAI_HTTP names the source", func(t *testing.T) {
		target, s := startNode(t), newTestApp()
		s.env = map[string]string{"UNKAI_HTTP": source.HTTPAddr().String()}
		s.mustRun(t, exitOK, "restore", dir, endpointFlag(target))
		checkContains(t, "users", usersOf(t, target), "reader")
	})
	t.Run("gateway", func(t *testing.T) {
		target, cfg := startNode(t), gateway.DefaultConfig()
		cfg.Join, cfg.Listen, cfg.HTTP, cfg.Log = []string{target.PeerAddr()}, "127.0.0.1:0", "", slog.New(slog.DiscardHandler)
		cfg.RequestTimeout = testRequestTimeout
		gateway, err := gateway.Start(t.Context(), cfg)
		if err != nil {
			t.Fatal(err)
		}
		defer func() {
			if err := gateway.Stop(context.Background()); err != nil {
				t.Error(err)
			}
		}()
		endpoint := "--endpoint=" + gateway.ClientAddr().String()
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpoint), "--http")
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", dir, endpoint, httpFlag(source), ops), "different clusters")
		noKeys(t, target)
		runExpecting(t, exitOK, "restore", dir, endpoint, httpFlag(target))
		if got := sortedOutput(t, "export", httpFlag(target), ops); !slices.Equal(got, keys) || usersOf(t, target) != users {
			t.Errorf("keys %q, users %s", got, usersOf(t, target))
		}
	})
	t.Run("lost manifests", func(t *testing.T) {
		target, damaged := startNode(t), filepath.Join(t.TempDir(), "copy")
		if err := os.CopyFS(damaged, os.DirFS(dir)); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{"backup.json", "backup.copy.json"} {
			if err := os.Remove(filepath.Join(damaged, name)); err != nil {
				t.Fatal(err)
			}
		}
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", damaged, endpointFlag(target)), "required authentication")
		noKeys(t, target)
	})
	t.Run("hashes are private", func(t *testing.T) {
		runExpecting(t, exitFailed, "backup", filepath.Join(t.TempDir(), "backup"), httpFlag(source), reader)
		reader := clientOf(source).WithLogin(&adminclient.Login{Name: "reader", Password: "secret3"})
		_, raw, err := adminclient.ExportUsers.Get(t.Context(), reader)
		if errcode.Of(err) != errcode.PermissionDenied {
			t.Errorf("%s %v", raw, err)
		}
		if text := runExpecting(t, exitOK, "user", "list", "--json", httpFlag(source), ops); strings.Contains(text, "$2a$") {
			t.Error(text)
		}
		names, err := filepath.Glob(filepath.Join(dir, "*"))
		if err != nil {
			t.Fatal(err)
		}
		for _, name := range append(names, dir) {
			if info, err := os.Stat(name); err != nil || info.Mode().Perm()&0o077 != 0 {
				t.Errorf("%s: %v, %v", name, info.Mode(), err)
			}
		}
	})
	t.Run("removed user stays removed", func(t *testing.T) {
		changeUser(t, source, "remove", "reader")
		for _, overwrite := range []string{"--overwrite=false", "--overwrite"} {
			checkContains(t, "note", runExpecting(t, exitOK, "restore", dir, endpointFlag(source), ops, overwrite), `user "reader"`)
			if got := usersOf(t, source); strings.Contains(got, "reader") {
				t.Errorf("%s: %s", overwrite, got)
			}
		}
	})
	t.Run("original cluster needs only the write permission", func(t *testing.T) {
		for _, args := range [][]string{{app}, {app, httpFlag(source)}} {
			sendMemcached(t, source.ClientAddr().String(), "set a 0 0 11\r\napp secret2\r\ndelete user:1\r\nmn", "MN")
			checkContains(t, "summary", runExpecting(t, exitOK, append([]string{"restore", dir, endpointFlag(source)}, args...)...), "stored 1 key", "restoring only keys")
		}
	})
}

// A restore stores the readable parts of a corrupt backup, and the next backup repairs it.
func TestRestoreCorruptBackup(t *testing.T) {
	source, target, dir := startNode(t), startNode(t), filepath.Join(t.TempDir(), "backup")
	var sets strings.Builder
	for i := range 500 {
		fmt.Fprintf(&sets, "set k%d 0 0 1 noreply\r\nv\r\n", i)
	}
	sendMemcached(t, source.ClientAddr().String(), sets.String()+"mn", "MN")
	runExpecting(t, exitOK, "backup", dir, httpFlag(source))
	parts, err := filepath.Glob(filepath.Join(dir, "part-*"))
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(os.Truncate(parts[1], 0), os.Remove(parts[3]), os.Link(parts[4], parts[3]), os.Remove(filepath.Join(dir, "backup.json"))); err != nil {
		t.Fatal(err)
	}
	for _, args := range [][]string{{"restore", dir, "--dry-run"}, {"restore", dir, "--print"}, {"restore", dir, endpointFlag(target)}} {
		checkContains(t, "output", runExpecting(t, exitFailed, args...), filepath.Base(parts[1])+": empty", filepath.Base(parts[3])+": contains part 4", "backup.json: missing")
	}
	checkContains(t, "JSON output", runExpecting(t, exitFailed, "restore", dir, endpointFlag(target), "--json"), `"problems"`, `"`+filepath.Base(parts[1])+`"`)
	if n := len(sortedOutput(t, "export", httpFlag(target))); n < 350 || n >= 500 {
		t.Errorf("%d of 500 keys were restored from 14 of 16 parts", n)
	}
	checkContains(t, "output", runExpecting(t, exitOK, "backup", dir, httpFlag(source)), "repaired "+filepath.Base(parts[1]))
	checkContains(t, "output", runExpecting(t, exitOK, "restore", dir, "--dry-run"), "500 keys, no damage found")
}

func TestBackupArguments(t *testing.T) {
	n := startNode(t)
	sendMemcached(t, n.ClientAddr().String(), "set a:1 0 0 1\r\nv\r\nset b:1 0 0 1\r\nv\r\nmn", "MN")
	t.Chdir(t.TempDir())
	for _, path := range []string{"s3://bucket/x", "user@host:backups", "host:/backups"} {
		checkContains(t, "error", runExpecting(t, exitUsage, "backup", path, httpFlag(n)), "unkai backup -")
		checkContains(t, "error", runExpecting(t, exitUsage, "restore", path), "unkai restore -")
	}
	s := newTestApp()
	s.env = map[string]string{"UNKAI_PREFIX": "a:"}
	for _, command := range []string{"backup", "restore"} { // The variable may be meant for a gateway
		if code := s.run(command, "2030-01-01T10:00", httpFlag(n)); code != exitUsage {
			t.Errorf("%s: exit code %d", command, code)
		}
	}
	checkContains(t, "error", s.err.String(), "unset UNKAI_PREFIX")
	if code := s.run("backup", "2030-01-01T10:00", "--prefix=a:", httpFlag(n)); code != exitOK {
		t.Fatal(s.err.String())
	}
	checkContains(t, "summary", s.out.String(), `only keys with prefix "a:"`)
	s = newTestApp()
	s.env = map[string]string{"UNKAI_DRY_RUN": "true"}
	if code := s.run("restore", "2030-01-01T10:00", endpointFlag(n)); code != exitOK {
		t.Fatal(s.err.String())
	}
	checkContains(t, "output", s.out.String()+s.err.String(), "1 key, no damage found", `only keys with prefix "a:"`)
	for _, text := range []string{"", "\x28\xb5\x2f\xfd compressed"} {
		path := writeTempFile(t, text)
		checkContains(t, "error", runExpecting(t, exitFailed, "restore", path, endpointFlag(n)), path)
	}
}

// The server's clock decides which keys have expired, not the clock of the machine that restores.
func TestRestoreUsesServerTime(t *testing.T) {
	dayBehind := func(cfg *node.Config) {
		cfg.Now = func() int64 { return time.Now().Add(-24 * time.Hour).UnixMilli() }
	}
	source, target, dir := startNode(t, dayBehind), startNode(t, dayBehind), t.TempDir()
	sendMemcached(t, source.ClientAddr().String(), "set k 0 3600 1\r\nv\r\nmn", "MN")
	runExpecting(t, exitOK, "backup", dir, httpFlag(source))
	runExpecting(t, exitOK, "restore", dir, endpointFlag(target))
	var ttl int
	reply := sendMemcached(t, target.ClientAddr().String(), "mg k t\r\nmn", "MN")
	if _, err := fmt.Sscanf(reply, "HD t%d", &ttl); err != nil || ttl < 3000 || ttl > 3602 {
		t.Errorf("%q: %v", reply, err)
	}
}
