package upgrade

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"testing"
	"time"

	"unkai/client"
	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
)

// firstGoRelease is the first release with the packages client and embed.
var firstGoRelease = release.All[4:5]

// One program builds with the packages of either version, and runs against the servers of both.
func TestGoProgramOfEarlierRelease(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, firstGoRelease, func(t *testing.T, old string) {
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
		run(harness.RepoPath("."), "git", "archive", "-o", dir+"/sources.tar", firstGoRelease[0])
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

// A node forwards the write of Update to coordinators that do not know Op.DetectTouch.
func TestGoUpdateInMixedCluster(t *testing.T) {
	t.Parallel()
	harness.RequireFullTier(t)
	release.ForEach(t, firstGoRelease, func(t *testing.T, old string) {
		c, _ := startSingleNode(t, old)
		c.GrowTo(2)
		db, err := client.Dial(t.Context(), []string{c.Members[1].Addr}, client.Options{DisableRouting: true})
		if err != nil {
			t.Fatal(err)
		}
		defer func() { _ = db.Close() }()
		expires := time.Now().Add(time.Hour).Truncate(time.Millisecond)
		for i := range 32 {
			key := fmt.Sprint("k", i)
			setErr := db.Set(t.Context(), client.Item{Key: key, Expires: expires})
			item, err := db.Update(t.Context(), key, func(current []client.Item) (client.Item, error) { return current[0], nil })
			if err = errors.Join(setErr, err); err != nil || !item.Expires.Equal(expires) {
				t.Fatalf("%s expires at %v, want %v: %v", key, item.Expires, expires, err)
			}
		}
	})
}
