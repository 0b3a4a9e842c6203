package e2e

import (
	"os/exec"
	"testing"
)

// Sessions of Rails come over as MIGRATION.md says, by its own code: nobody is logged out on the way,
// and who logs out stays so.
func TestSessionsOfRailsMove(t *testing.T) {
	t.Parallel()
	ruby := needDalli(t)
	if err := exec.Command(ruby, "-e", "require 'action_dispatch'").Run(); err != nil {
		skip(t, "Rails' sessions are missing (Debian: ruby-actionpack)")
	}
	old, now := startMemcached(t), newServe(t, "memory").start(t)
	connect(t, old).want(t, "lru_crawler enable\r\n", "OK")
	out, err := exec.Command(ruby, "testdata/clients/moving.rb", "../docs/MIGRATION.md", built(t), old.addr, now.addr).CombinedOutput()
	if want := "old 1\nmoving 2\nmoving 3\nmoved 4\nidle 2\nout 1\n"; err != nil || string(out) != want {
		t.Errorf("%v\n%s", err, out)
	}
}
