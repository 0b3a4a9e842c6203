package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/cli/bulkcmd"
	"unkai/internal/node"
)

func storeNumberedKeys(t *testing.T, n *node.Node, count int) {
	t.Helper()
	var text strings.Builder
	for i := range count {
		fmt.Fprintf(&text, "set k%d 0 0 1 noreply\r\nv\r\n", i)
	}
	sendMemcached(t, n.ClientAddr().String(), text.String()+"mn", "MN")
}

func runBackupJSON(t *testing.T, args ...string) (s bulkcmd.BackupSummary, stderr string) {
	t.Helper()
	stdout, stderr := newTestApp().mustRun(t, exitOK, append([]string{"backup", "--json"}, args...)...)
	if err := json.Unmarshal([]byte(stdout), &s); err != nil {
		t.Fatal(err)
	}
	return s, stderr
}

func checkSnapshots(t *testing.T, dir string, want ...string) {
	t.Helper()
	got, err := filepath.Glob(filepath.Join(dir, "2*"))
	if err != nil || !slices.Equal(got, want) {
		t.Errorf("the snapshots are %q, want %q (%v)", got, want, err)
	}
}

func TestBackupKeepsLastBackups(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	first, _ := runBackupJSON(t, dir, "--keep=2", httpFlag(n))
	sendMemcached(t, n.ClientAddr().String(), "set k1 0 0 1\r\nw\r\nset new 0 0 1\r\nv\r\ndelete k2\r\ndelete k3\r\ndelete k4\r\nmn", "MN")
	second, stderr := runBackupJSON(t, dir, "--keep=2", httpFlag(n))
	if second.TotalKeys != 98 || second.ChangedKeys != 2 || second.RemovedKeys != 3 || stderr != "" {
		t.Errorf("%+v\n%s", second, stderr)
	}
	checkContains(t, "the first backup", runExpecting(t, exitOK, "restore", first.SavedAs, "--dry-run"), "100 keys", "taken from cluster")
	third, _ := runBackupJSON(t, dir, "--keep=2", httpFlag(n))
	if third.TotalKeys != 98 || third.ChangedKeys != 0 || third.RemovedKeys != 0 {
		t.Errorf("%+v", third)
	}
	checkSnapshots(t, dir, second.SavedAs, third.SavedAs)
	checkContains(t, "the dry run", runExpecting(t, exitOK, "restore", dir, "--dry-run"), "98 keys", third.SavedAs)

	parts, err := filepath.Glob(filepath.Join(dir, "current", "part-*"))
	if err != nil || len(parts) == 0 {
		t.Fatal(parts, err)
	}
	current, errCurrent := os.Stat(parts[0])
	saved, errSaved := os.Stat(filepath.Join(third.SavedAs, filepath.Base(parts[0])))
	if errCurrent != nil || errSaved != nil || !os.SameFile(current, saved) {
		t.Errorf("the backups do not share %s: %v, %v", parts[0], errCurrent, errSaved)
	}
	checkContains(t, "the error", runExpecting(t, exitFailed, "backup", dir, httpFlag(n)), "pass --keep")
}

func TestLastBackupBeforeFlushIsHeldUntilReleased(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	full, _ := runBackupJSON(t, dir, "--keep=1", httpFlag(n))
	sendMemcached(t, n.ClientAddr().String(), "flush_all", "OK")
	checkContains(t, "the output", runExpecting(t, exitOK, "backup", dir, "--keep=1", httpFlag(n)),
		"0 keys in total, 0 changed, 100 removed", "Warning: 100 of 100 keys without a TTL")
	empty, stderr := runBackupJSON(t, dir, "--keep=1", httpFlag(n))
	if checkContains(t, "the note", stderr, "--release"); !slices.Equal(empty.Held, []string{full.SavedAs}) {
		t.Errorf("%+v", empty)
	}
	checkContains(t, "the list", runExpecting(t, exitOK, "backup", dir, "--list"), "100   yes")
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, httpFlag(n)), full.SavedAs, empty.SavedAs)
	checkContains(t, "the check", runExpecting(t, exitOK, "restore", dir, "--dry-run"), full.SavedAs)

	// The operator types backup instead of restore.
	for _, keep := range [][]string{nil, {"--keep=1"}} {
		args := append([]string{"backup", full.SavedAs + "/", httpFlag(n)}, keep...)
		checkContains(t, "the error", runExpecting(t, exitFailed, args...), "never changes")
	}
	checkContains(t, "the held backup", runExpecting(t, exitOK, "restore", full.SavedAs, "--dry-run"), "100 keys")

	checkContains(t, "the error", runExpecting(t, exitFailed, "backup", dir, "--release", empty.SavedAs), "not held")
	runExpecting(t, exitOK, "backup", dir, "--release", filepath.Base(full.SavedAs))
	runExpecting(t, exitOK, "restore", dir, httpFlag(n))
	last, _ := runBackupJSON(t, dir, "--keep=1", httpFlag(n))
	checkSnapshots(t, dir, last.SavedAs)
}

func TestCorruptSharedFileNamesEveryBackup(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	first, _ := runBackupJSON(t, dir, "--keep=3", httpFlag(n))
	second, _ := runBackupJSON(t, dir, "--keep=3", httpFlag(n))
	checkContains(t, "the check", runExpecting(t, exitOK, "restore", dir, "--dry-run"), "1 other backup checked")
	if err := os.Truncate(filepath.Join(first.SavedAs, "part-00003.00001"), 200); err != nil {
		t.Fatal(err)
	}
	third, stderr := runBackupJSON(t, dir, "--keep=3", httpFlag(n))
	if checkContains(t, "the warning", stderr, "repaired", first.SavedAs, second.SavedAs); len(third.Damaged) != 2 {
		t.Errorf("%+v", third)
	}
	checkContains(t, "the check", runExpecting(t, exitFailed, "restore", dir, "--dry-run"),
		"2 damaged", first.SavedAs+"/part-00003.00001", second.SavedAs+"/part-00003.00001")
	runExpecting(t, exitOK, "restore", third.SavedAs, "--dry-run")
}

func TestCheckReportsTimeOfLastCompleteRun(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	type summary struct {
		TakenAt     time.Time `json:"taken_at"`
		Interrupted bool
	}
	check := func() (s summary) {
		stdout, _ := newTestApp().mustRun(t, exitOK, "restore", dir, "--dry-run", "--json")
		if err := json.Unmarshal([]byte(stdout), &s); err != nil {
			t.Fatal(err)
		}
		return s
	}
	runBackupJSON(t, dir, httpFlag(n))
	complete := check()
	failing := startRejectingProxy(t, n, func(r *http.Request) bool { return r.URL.Path == "/v1/backup" })
	for range 2 {
		runExpecting(t, exitFailed, "backup", dir, failing)
		if got := check(); !got.TakenAt.Equal(complete.TakenAt) || !got.Interrupted || complete.Interrupted {
			t.Errorf("got %+v after %+v", got, complete)
		}
	}
}

// The run that empties "current" saves no snapshot, because no majority confirms its settings.
func TestIncompleteRunIsNoSnapshotAndHidesNoLoss(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	full, _ := runBackupJSON(t, dir, "--keep=1", httpFlag(n))
	sendMemcached(t, n.ClientAddr().String(), "flush_all", "OK")
	unconfirmed := startUnconfirmedProxy(t, n)
	for range 2 {
		runExpecting(t, exitFailed, "backup", dir, "--keep=1", unconfirmed)
		checkSnapshots(t, dir, full.SavedAs)
	}
	empty, stderr := runBackupJSON(t, dir, "--keep=1", httpFlag(n))
	checkContains(t, "the note", stderr, "holding "+full.SavedAs)
	checkSnapshots(t, dir, full.SavedAs, empty.SavedAs)
}

func TestRestoreDoesNotSkipAnUnreadableSnapshot(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	runBackupJSON(t, dir, "--keep=2", httpFlag(n))
	storeNumberedKeys(t, n, 10)
	newest, _ := runBackupJSON(t, dir, "--keep=2", httpFlag(n))
	if err := errors.Join(os.RemoveAll(newest.SavedAs), os.Mkdir(newest.SavedAs, 0o700)); err != nil {
		t.Fatal(err)
	}
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, "--dry-run"), newest.SavedAs, "damaged")
}

// The packaged job of release 0.6.0 left the backup "current" and a copy for each day.
func TestBackupKeepContinuesEarlierJobAndNewCluster(t *testing.T) {
	old, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, old, 10)
	runExpecting(t, exitOK, "backup", filepath.Join(dir, "current"), httpFlag(old))
	runExpecting(t, exitOK, "backup", filepath.Join(dir, "Monday"), httpFlag(old))
	last, _ := runBackupJSON(t, dir, "--keep=1", httpFlag(old))
	if last.PreviousKeys != 10 || last.ChangedKeys != 0 {
		t.Errorf("%+v", last)
	}

	restored := startNode(t)
	runBackupJSON(t, dir, "--keep=1", httpFlag(restored))
	newest, stderr := runBackupJSON(t, dir, "--keep=1", httpFlag(restored))
	checkContains(t, "the note", stderr, "1 backup of another cluster")
	for path, keys := range map[string]string{last.SavedAs: "10 keys", filepath.Join(dir, "Monday"): "10 keys", newest.SavedAs: "0 keys"} {
		checkContains(t, path, runExpecting(t, exitOK, "restore", path, "--dry-run"), keys)
	}
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, "--dry-run"), last.SavedAs, newest.SavedAs)
}

func TestBackupKeepRejectsBadInput(t *testing.T) {
	n, single := startNode(t), t.TempDir()
	unused := filepath.Join(t.TempDir(), "unused")
	checkContains(t, "the error", runExpecting(t, exitUsage, "backup", unused, "--keep=0", httpFlag(n)), "must be at least 1")
	checkContains(t, "the error", runExpecting(t, exitUsage, "backup", "-", "--keep=2", httpFlag(n)), "needs a directory")
	checkContains(t, "the error", runExpecting(t, exitUsage, "backup", unused, "--keep=2", "--release=x"), "take no backup")
	checkContains(t, "the error", runExpecting(t, exitFailed, "backup", single, "--list"), "no complete backups")
	checkContains(t, "the error", runExpecting(t, exitFailed, "backup", writeTempFile(t, "x"), "--keep=2", httpFlag(n)), "not a directory")
	runExpecting(t, exitOK, "backup", single, httpFlag(n))
	checkContains(t, "the error", runExpecting(t, exitFailed, "backup", single, "--keep=2", httpFlag(n)), "contains a single backup")
	if _, err := os.Stat(unused); err == nil {
		t.Error("a rejected command created the directory")
	}
}

func TestBackupPermissionAllowsOnlyBackups(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 10)
	login := filepath.Join(dir, "backup.login")
	runExpecting(t, exitOK, "namespace", "set", "cart:", "--max-ttl=1h", httpFlag(n))
	runExpecting(t, exitOK, "user", "add", "backup", "--can=backup", "--save", login, httpFlag(n))
	runExpecting(t, exitOK, "user", "add", "ops", "--can=operate", httpFlag(n))
	runExpecting(t, exitOK, "user", "require", "--yes", httpFlag(n))
	output := runExpecting(t, exitOK, "backup", filepath.Join(dir, "backups"), "--keep=1", "--login", login, httpFlag(n))
	checkContains(t, "the output", output, "10 keys in total", "1 namespace", "2 users")
	for _, args := range [][]string{{"user", "add", "root", "--can=operate"}, {"user", "list"}, {"get", "k1"}, {"set", "k1", "v"}, {"slow"}} {
		checkContains(t, args[0], runExpecting(t, exitFailed, append(args, "--login", login, httpFlag(n))...), "permission")
	}
}

func deleteNumberedKeys(t *testing.T, n *node.Node, from, to int) {
	t.Helper()
	var text strings.Builder
	for i := from; i < to; i++ {
		fmt.Fprintf(&text, "delete k%d noreply\r\n", i)
	}
	sendMemcached(t, n.ClientAddr().String(), text.String()+"mn", "MN")
}

func TestSingleBackupHoldsEarlierOne(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	runBackupJSON(t, dir, httpFlag(n))
	deleteNumberedKeys(t, n, 0, 90)
	shrunk, _ := runBackupJSON(t, dir, httpFlag(n))
	if !shrunk.LostMostKeys || len(shrunk.Held) != 1 {
		t.Fatalf("%+v", shrunk)
	}
	held, newest := shrunk.Held[0], filepath.Join(dir, "current")
	checkContains(t, "the list", runExpecting(t, exitOK, "backup", dir, "--list"), "100   yes")
	checkContains(t, "the check", runExpecting(t, exitOK, "restore", dir, "--dry-run"), "10 keys", "1 other backup")
	checkContains(t, "the error", runExpecting(t, exitFailed, "restore", dir, httpFlag(n)), held, newest)
	checkContains(t, "the newest", runExpecting(t, exitOK, "restore", newest, httpFlag(n)), "stored 0 keys")
	checkContains(t, "the held one", runExpecting(t, exitOK, "restore", held, httpFlag(n)), "stored 90 keys")

	runExpecting(t, exitOK, "backup", dir, "--release", held)
	runBackupJSON(t, dir, httpFlag(n))
	deleteNumberedKeys(t, n, 0, 90)
	runBackupJSON(t, dir, "--allow-shrink", httpFlag(n))
	checkSnapshots(t, dir)
}

// The clients store most of the keys again, so only the flush shows the loss.
func TestBackupBeforeFlushIsHeld(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	runBackupJSON(t, dir, httpFlag(n))
	sendMemcached(t, n.ClientAddr().String(), "flush_all", "OK")
	storeNumberedKeys(t, n, 99)
	if flushed, _ := runBackupJSON(t, dir, httpFlag(n)); !flushed.LostMostKeys || len(flushed.Held) != 1 {
		t.Fatalf("%+v", flushed)
	}
	deleteNumberedKeys(t, n, 0, 1)
	if later, _ := runBackupJSON(t, dir, httpFlag(n)); later.LostMostKeys {
		t.Errorf("the flush has counted twice: %+v", later)
	}
}

// Only "current" has the keys, because no run has saved a snapshot.
func TestIncompleteBackupIsHeld(t *testing.T) {
	n, dir := startNode(t), t.TempDir()
	storeNumberedKeys(t, n, 100)
	runExpecting(t, exitFailed, "backup", dir, "--keep=1", startUnconfirmedProxy(t, n))
	deleteNumberedKeys(t, n, 0, 100)
	runBackupJSON(t, dir, "--keep=1", httpFlag(n))
	checkContains(t, "the list", runExpecting(t, exitOK, "backup", dir, "--list"), "100   yes")
}
