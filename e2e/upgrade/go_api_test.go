package upgrade

import (
	"os"
	"os/exec"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// One program builds with the packages of either version, and runs against the servers of both.
func TestGoProgramOfEarlierRelease(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		const password = "a long enough password"
		dir := t.TempDir()
		run := func(workDir, program string, args ...string) {
			t.Helper()
			cmd := exec.Command(program, args...)
			cmd.Dir = workDir
			if out, err := cmd.CombinedOutput(); err != nil {
				t.Fatalf("%s: %v\n%s", cmd, err, out)
			}
		}
		run(harness.RepoPath("."), "git", "archive", "-o", dir+"/sources.tar", release.Previous[0])
		run(dir, "tar", "-x", "-f", "sources.tar")
		run(".", "cp", "-R", "testdata/goapi", dir)
		run(dir, "go", "build", "-buildvcs=false", "-o", "old", "./goapi")
		run(".", "go", "build", "-buildvcs=false", "-o", dir+"/new", "./testdata/goapi")
		if err := os.WriteFile(dir+"/password", []byte(password), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, server := range []string{old, ""} {
			c, m := startSingleNode(t, server)
			c.ChangeCluster(m, "index", "add", "user:", "age", "--wait")
			c.ChangeCluster(m, "user", "add", "app", "--can", "read,write", "--prefix", "user:", "--password-file", dir+"/password")
			data := t.TempDir()
			run(dir, "./old", data, m.Addr, password)
			run(dir, "./new", data, m.Addr, password)
		}
	})
}
