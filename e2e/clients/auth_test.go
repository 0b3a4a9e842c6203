package clients

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

// Client libraries authenticate with SASL. A forbidden key yields an error rather than a miss, and
// so does every request with a wrong password.
func TestLibrariesAuthenticate(t *testing.T) {
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("word\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := harness.NewServerConfig(t, "memory").Start(t)
	for _, command := range []string{"add ops --can operate", "add app --prefix app: --password-file " + password, "require --yes"} {
		args := append([]string{"user"}, strings.Fields(command)...)
		if out, err := exec.Command(harness.BinaryPath(t), append(args, "--http", p.HTTPAddr)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	for _, l := range []library{
		{name: "PHP", start: phpApp("binary")},
		{name: "pylibmc", start: pylibmcApp("binary")},
		{name: "Dalli 3", start: dalli3App("plain")},
		{name: "memjs", start: startMemjs},
		{name: "bmemcached", start: pylibmcApp("bmemcached")},
	} {
		t.Run(l.name, func(t *testing.T) {
			if l.name != "PHP" && l.name != "memjs" { // the others start slowly, or back off after an error
				harness.RequireFullTier(t)
			}
			for _, login := range []struct{ password, prefix, want string }{
				{"word", "app:" + l.name + ":", "..."}, {"word", "other:", "EEE"}, {"wrong", "app:" + l.name + ":", "EEE"},
			} {
				t.Setenv("APP_PASSWORD", login.password)
				app := l.start(t, t, login.prefix, []string{p.Addr})
				for _, op := range []string{"set", "get"} {
					if results, err := app.runOp(op, 0, 3); err != nil || results != login.want {
						t.Errorf("%s of %s with the password %s: %q, %v; want %q", op, login.prefix, login.password, results, err, login.want)
					}
				}
			}
		})
	}
}
