package clients

import (
	"fmt"
	"os/exec"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// The recipes in docs/FRAMEWORKS.md clear the cache and log no user out.
func TestFrameworksClearOnlyTheirCache(t *testing.T) {
	t.Parallel()
	c := harness.NewCacheCluster(t, 3)
	c.AwaitReady(c.Members[1])
	for _, f := range []struct{ script, program, flag, probe, packages string }{
		{"django_cache.py", "/usr/bin/python3", "-c", "import django, pymemcache", "python3-django python3-pymemcache"},
		{"rails_cache.rb", "ruby", "-e", "gem 'railties'; gem 'dalli'", "ruby-railties ruby-dalli"},
	} {
		t.Run(f.script, func(t *testing.T) {
			if err := exec.Command(f.program, f.flag, f.probe).Run(); err != nil {
				testenv.SkipOrFailInCI(t, "a framework is missing (Debian: %s)", f.packages)
			}
			harness.MustSucceed(t, f.script, func() error {
				manual := harness.RepoPath("docs/FRAMEWORKS.md")
				out, err := exec.Command(f.program, "testdata/"+f.script, manual, c.Members[1].Addr).CombinedOutput()
				if err != nil {
					err = fmt.Errorf("%w: %s", err, out)
				}
				return err
			})
		})
	}
}
