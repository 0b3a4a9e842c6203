package clients

import (
	"os/exec"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// The Rails session migration in docs/reference/IMPORT.md logs no user out, and a user who logs out stays
// logged out.
func TestRailsSessionMigration(t *testing.T) {
	t.Parallel()
	ruby := requireDalli(t)
	if err := exec.Command(ruby, "-e", "require 'action_dispatch'").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "Rails' sessions are missing (Debian: ruby-actionpack)")
	}
	source, target := harness.StartMemcached(t), harness.NewServerConfig(t, "memory").Start(t)
	harness.Connect(t, source).ExpectReply(t, "lru_crawler enable\r\n", "OK")
	manual := harness.RepoPath("docs/reference/IMPORT.md")
	out, err := exec.Command(ruby, "testdata/rails_migration.rb", manual, harness.BinaryPath(t),
		source.Addr, target.Addr).CombinedOutput()
	if want := "old 1\nmoving 2\nmoving 3\nmoved 4\nidle 2\nout 1\n"; err != nil || string(out) != want {
		t.Errorf("%v\n%s", err, out)
	}
}
