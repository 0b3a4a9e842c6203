package cli

import (
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/internal/auth"
	"unkai/internal/node"
)

// An operator adds users, requires authentication, loses the password, and recovers with the login
// file in the data directory.
func TestUserCommandsOnRealNode(t *testing.T) {
	defer func(cost int) { auth.BcryptCost = cost }(auth.BcryptCost)
	auth.BcryptCost = 4
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Store, cfg.MemoryBytes = filepath.Join(t.TempDir(), "data"), node.StoreMemory, 16<<20
	cfg.Listen, cfg.Peer, cfg.HTTP, cfg.Log = "127.0.0.1:0", "127.0.0.1:0", "127.0.0.1:0", slog.New(slog.DiscardHandler)
	n, err := node.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := n.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	}()
	login := filepath.Join(t.TempDir(), "login")
	run := func(want int, env map[string]string, args ...string) (out, stderr string) {
		t.Helper()
		s := newTestApp()
		s.env = env
		if code := s.run(append(args, "--http", n.HTTPAddr().String())...); code != want {
			t.Fatalf("%v: exit code %d, want %d\n%s%s", args, code, want, s.out.String(), s.err.String())
		}
		return s.out.String(), s.err.String()
	}
	_, output := run(exitConflict, nil, "user", "require", "--yes")
	checkContains(t, "require without an operator", output, "operate permission")
	ops, output := run(exitOK, nil, "user", "add", "ops", "--can", "operate,read")
	checkContains(t, "add", output, "still have all permissions", "unkai user require")
	if name, password, _ := strings.Cut(strings.TrimSpace(ops), ":"); name != "ops" || len(password) < 20 {
		t.Errorf("add prints %q", ops)
	}
	if err := os.WriteFile(login, []byte("\xef\xbb\xbf"+strings.TrimSpace(ops)+"\r\n"), 0o600); err != nil { // With a BOM and CRLF, as some editors save it
		t.Fatal(err)
	}
	run(exitOK, nil, "user", "add", "app", "--prefix", "cart:,stock:")
	out, _ := run(exitOK, nil, "user", "list")
	checkContains(t, "list", out, "cart: stock:", "(anonymous)")
	run(exitOK, nil, "user", "require", "--yes")
	_, output = run(exitFailed, nil, "nodes")
	checkContains(t, "without a name", output, "--login")
	run(exitOK, nil, "nodes", "--login", login)
	out, _ = run(exitOK, map[string]string{"UNKAI_LOGIN": login}, "user", "allow", "app", "--can", "read")
	if strings.Contains(out, "(anonymous)") {
		t.Errorf("anonymous clients are still accepted:\n%s", out)
	}
	_, output = run(exitConflict, nil, "user", "remove", "ops", "--login", login)
	checkContains(t, "remove the last operator", output, "operate permission")
	run(exitOK, nil, "user", "passwd", "ops", "--login", filepath.Join(cfg.DataDir, "login"))
	run(exitFailed, nil, "nodes", "--login", login)
	if _, output = run(exitUsage, nil, "nodes", "--login", cfg.DataDir); !strings.Contains(output, "login: ") {
		t.Errorf("a directory as a login: %s", output)
	}
}
