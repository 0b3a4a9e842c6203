package e2e

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// Real libraries come in by SASL. What their user may not read is an error for them, and no miss;
// and so is all without the right password.
func TestLibrariesSayWhoTheyAre(t *testing.T) {
	password := filepath.Join(t.TempDir(), "password")
	if err := os.WriteFile(password, []byte("word\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p := newServe(t, "memory").start(t)
	for _, command := range []string{"add ops --can operate", "add app --prefix app: --password-file " + password, "require --yes"} {
		args := append([]string{"user"}, strings.Fields(command)...)
		if out, err := exec.Command(built(t), append(args, "--http", p.http)...).CombinedOutput(); err != nil {
			t.Fatalf("%s: %v\n%s", command, err, out)
		}
	}
	for _, l := range []library{
		{name: "PHP", start: php("binary")},
		{name: "pylibmc", start: pylibmc("binary")},
		{name: "Dalli 3", start: dalli3("plain")},
		{name: "memjs", start: memjs},
		{name: "bmemcached", start: pylibmc("bmemcached")},
	} {
		t.Run(l.name, func(t *testing.T) {
			if l.name != "PHP" && l.name != "memjs" { // the others start slowly, or back off after an error
				long(t)
			}
			for _, as := range []struct{ password, prefix, want string }{
				{"word", "app:" + l.name + ":", "..."}, {"word", "other:", "EEE"}, {"wrong", "app:" + l.name + ":", "EEE"},
			} {
				t.Setenv("APP_PASSWORD", as.password)
				app := l.start(t, t, as.prefix, []string{p.addr})
				for _, order := range []string{"set", "get"} {
					if marks, err := app.does(order, 0, 3); err != nil || marks != as.want {
						t.Errorf("%s of %s with the password %s: %q, %v; want %q", order, as.prefix, as.password, marks, err, as.want)
					}
				}
			}
		})
	}
}
