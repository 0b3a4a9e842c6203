package recovery

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/internal/test/testenv"
)

// unsavedKey is in every store, but not in the backup.
const unsavedKey = "unsaved"

// drill takes three nodes through a disaster. The last node always survives, and has a small disk.
// The newest version of the keys is "new".
type drill struct {
	disasterCluster
	disk, backup string
	ids          []string       // Of the original nodes
	lost         []int          // Nodes that never return
	absentStores map[int]string // Stores that may return
	lostStores   bool           // A recovery may have given up unsavedKey
	hasOldBackup bool           // The backup was taken before the last writes
	gaveUpBackup bool           // The operator has acknowledged a loss despite the warning
}

func newDrill(t *testing.T) *drill {
	t.Parallel()
	d := &drill{disk: mount.Tmpfs(t, 256<<20), backup: t.TempDir(), absentStores: map[int]string{}}
	d.disasterCluster = disasterCluster{&harness.Cluster{T: t, Flags: []string{"--buckets", "16"}}, t}
	for i, parent := range []string{t.TempDir(), t.TempDir(), d.disk} {
		d.Members = append(d.Members, &harness.Member{Dir: filepath.Join(parent, "data")})
		d.StartNode(i, d.Members[0].Peer)
		d.ids = append(d.ids, d.NodeID(d.Members[i]))
	}
	d.AwaitStable(3)
	d.setAll(d.Members[0], "old")
	d.RunWhenReady(d.Members[0], "backup", d.backup)
	d.check(d.clientOf(d.Members[0]).Set(&memcache.Item{Key: unsavedKey, Value: []byte("value")}))
	d.RunWhenReady(d.Members[0], "repair")
	return d
}

// writeAndBackUp replaces the backup with one that has the newest versions, but not unsavedKey.
func (d *drill) writeAndBackUp() {
	client := d.clientOf(d.Members[0])
	d.setAll(d.Members[0], "new")
	d.check(client.Delete(unsavedKey))
	d.RunWhenReady(d.Members[0], "backup", d.backup)
	d.check(client.Set(&memcache.Item{Key: unsavedKey, Value: []byte("value")}))
	if !d.Members[2].HasExited() {
		d.RunWhenReady(d.Members[0], "repair")
	}
}

// writeWithoutBackup leaves the newest versions only in the stores.
func (d *drill) writeWithoutBackup() {
	d.hasOldBackup = true
	d.setAll(d.Members[0], "new")
	d.RunWhenReady(d.Members[0], "repair")
}

func (d *drill) destroyNodes(indexes ...int) {
	d.loseNodes(indexes...)
	d.lost = indexes
}

func (d *drill) removeManifest(i int) {
	paths, err := filepath.Glob(filepath.Join(d.Members[i].Dir, "store", "MANIFEST-*"))
	for _, path := range paths {
		err = errors.Join(err, os.Remove(path))
	}
	d.check(err)
}

func (d *drill) fillDisk() {
	d.freeDisk()
	mount.Fill(d.t, d.disk, filepath.Join(d.disk, "filler"), 8<<20)
}

func (d *drill) freeDisk() { d.check(os.RemoveAll(filepath.Join(d.disk, "filler"))) }

var disasters = []struct {
	name   string
	inject func(*drill)
}{
	{"one node lost", func(d *drill) {
		d.writeWithoutBackup()
		d.destroyNodes(0)
	}},
	{"stale survivor", func(d *drill) {
		d.stopNodes(2)
		d.writeAndBackUp()
		d.destroyNodes(0, 1)
		d.launchNodes(2)
	}},
	{"stores missing", func(d *drill) {
		d.writeAndBackUp()
		d.stopNodes(0, 1, 2)
		for i := range d.Members {
			d.absentStores[i] = d.swapStore(i, "")
		}
		d.lostStores = true
		d.launchNodes(0, 1, 2)
	}},
	{"damaged store on a full disk", func(d *drill) {
		d.writeWithoutBackup()
		d.destroyNodes(0)
		d.stopNodes(2)
		d.removeManifest(2)
		d.fillDisk()
		d.launchNodes(2)
	}},
	{"one snapshot left", func(d *drill) {
		d.writeWithoutBackup()
		d.destroyNodes(0, 1)
		d.stopNodes(2)
		d.LaunchNode(2, "", "--restored")
	}},
}

// launchReplacement starts an empty node in place of a lost one, if any is left.
func (d *drill) launchReplacement() {
	if i := slices.IndexFunc(d.lost, func(i int) bool { return d.Members[i].HasExited() }); i >= 0 {
		d.launchEmpty(d.lost[i])
	}
}

var (
	advisedCommand    = regexp.MustCompile(`(?m)^    unkai (.*)$`)
	adviceToFreeSpace = regexp.MustCompile(`free disk space|free up (disk )?space`)
)

// followAdvice does only what the status and the advised commands print, until the cluster is healthy.
// Like an operator, it knows where the backup is, when it was taken, and which machines are lost.
func (d *drill) followAdvice() {
	harness.Eventually(d.t, "the advice leads to a healthy cluster", func() (err error) {
		for i, m := range d.Members {
			if m.HasExited() && !slices.Contains(d.lost, i) {
				d.t.Fatalf("%s has exited", m.Name)
			}
			out, _ := d.RunCLI(m, "status")
			if strings.Count(out, "next step:") > 1 {
				d.t.Fatalf("the status has several next steps:\n%s", out)
			}
			if !strings.HasPrefix(out, "healthy: 3 nodes") || strings.Contains(out, "next step") {
				err = errors.Join(err, errors.New(out))
				d.followOutput(out)
			}
		}
		return err
	})
}

func (d *drill) followOutput(out string) {
	text := strings.Join(strings.Fields(out), " ")
	if adviceToFreeSpace.MatchString(text) {
		d.freeDisk()
		return
	}
	if strings.Contains(text, "start an empty node") {
		d.launchReplacement()
	}
	match := advisedCommand.FindStringSubmatch(out)
	if match == nil {
		return
	}
	args := strings.Fields(strings.Replace(match[1], "BACKUP", d.backup, 1))
	if strings.Contains(text, "permanently lost") && !d.areAllLost(args) {
		return
	}
	if args[0] != "restore" {
		args = append(args, "--yes")
	}
	switch out = d.runCommand(args...); {
	case !strings.Contains(out, "if the backup was taken after"):
	case d.hasOldBackup:
		d.runCommand("recover", "--acknowledge", "--yes", "--http", d.Members[2].HTTPAddr)
	default:
		d.runCommand(append(args, "--overwrite")...)
	}
}

// areAllLost reports whether the nodes that a command gives up will never return.
func (d *drill) areAllLost(args []string) bool {
	if args[0] == "replace" {
		args = args[:2]
	}
	ids := regexp.MustCompile(`[0-9a-f]{16}`).FindAllString(strings.Join(args, " "), -1)
	return !slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(d.lost, slices.Index(d.ids, id)) })
}

// runCommand returns a command's output on one line. It frees disk space when the command asks for it.
func (d *drill) runCommand(args ...string) (out string) {
	p := harness.StartProcess(d.t, "unkai "+args[0], harness.BinaryPath(d.t), args...)
	harness.Eventually(d.t, fmt.Sprint(args, " ends"), func() error {
		hasExited := p.HasExited()
		if out = strings.Join(strings.Fields(p.Output.String()), " "); strings.Contains(out, "free disk space") {
			d.freeDisk()
		}
		if !hasExited {
			return errors.New(out)
		}
		return nil
	})
	d.t.Logf("unkai %s: %v: %.200s", strings.Join(args, " "), p.Cmd.ProcessState, out)
	return out
}

// checkData checks that the cluster has all that the stores and the backup held. A key that the operator
// has given up must still be in the files.
func (d *drill) checkData() {
	if d.gaveUpBackup && d.countVersions(d.Members[0])["new"] != disasterKeys {
		d.ExpectCLI(0, "stored", d.Members[0], "restore", d.backup, "--overwrite")
	}
	d.expectAll(d.Members[0], "new")
	if _, err := d.clientOf(d.Members[0]).Get(unsavedKey); err == nil || !d.lostStores {
		d.check(err)
		return
	}
	for i, m := range d.Members {
		paths := d.AwaitStatus(m).ReplacedStores
		if path, isAbsent := d.absentStores[i]; isAbsent {
			paths = []string{path}
		}
		hasKey := func(path string) bool {
			// One directory of a cluster may be stale, so the exit code is 1.
			out, _ := exec.Command(harness.BinaryPath(d.t), "export", unsavedKey, "--data", path).Output()
			return len(out) > 0
		}
		if !slices.ContainsFunc(paths, hasKey) {
			d.t.Errorf("%s has erased its store; it keeps %v", m.Name, paths)
		}
	}
}

// makeMistake takes one random step at a random node, whatever the state of the cluster.
func (d *drill) makeMistake(rng *rand.Rand) {
	i := rng.IntN(len(d.Members))
	if d.Members[i].HasExited() {
		i = 2
	}
	m := d.Members[i]
	harness.Eventually(d.t, m.Name+" responds", func() error { return m.GetJSON("/v1/status", new(struct{})) })
	run := func(args ...string) string { return d.runCommand(append(args, "--http", m.HTTPAddr)...) }
	restart := func(flags ...string) {
		d.t.Logf("restarting %s with the flags %v", m.Name, flags)
		m.Kill(d.t)
		if path, isAbsent := d.absentStores[i]; isAbsent && len(flags) == 0 {
			d.swapStore(i, path)
			delete(d.absentStores, i)
		}
		d.LaunchNode(i, d.Members[2].Peer, flags...)
	}
	var lost, quoted []string
	for _, i := range d.lost {
		lost, quoted = append(lost, d.ids[i]), append(quoted, `"`+d.ids[i]+`"`)
	}
	startRecovery := func() {
		// The node may reject the request, or restart before it responds.
		body := `{"lost":[` + strings.Join(quoted, ",") + `]}`
		if resp, err := http.Post("http://"+m.HTTPAddr+"/v1/recover", "application/json", strings.NewReader(body)); err == nil {
			d.t.Logf("starting a recovery at %s: %s", m.Name, resp.Status)
			resp.Body.Close()
		}
	}
	restore := func(flag string) {
		d.freeDisk() // The command would retry for a minute.
		run("restore", d.backup, flag)
	}
	mistakes := []func(){
		func() { run("recover", "--yes") },
		func() { run("recover", "--yes", "--lost", strings.Join(lost, ",")) },
		func() { run("recover", "--yes", "--lost", strings.Join(d.ids, ",")) },
		func() { startRecovery(); startRecovery() },
		func() { startRecovery(); run("recover", "--cancel") },
		func() { startRecovery(); restart() },
		func() { restart() },
		func() { restart("--restored") },
		func() { restore("--merge") },
		func() { restore("--suspect-buckets") },
		func() {
			d.gaveUpBackup = strings.Contains(run("recover", "--acknowledge", "--yes"), "no backup was merged") ||
				d.gaveUpBackup
		},
		d.launchReplacement,
		d.fillDisk,
	}
	mistakes[rng.IntN(len(mistakes))]()
}

func TestDisasterAdviceIsEnough(t *testing.T) {
	t.Parallel()
	for _, disaster := range disasters {
		t.Run(disaster.name, func(t *testing.T) {
			d := newDrill(t)
			disaster.inject(d)
			d.followAdvice()
			d.checkData()
		})
	}
}

// No sequence of an operator's mistakes destroys an only copy, or leaves the cluster without a way forward.
func TestDisasterOperatorMistakes(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	seed := harness.Seed(t)
	for run := range testenv.BySize(1, 1, 3) * len(disasters) {
		disaster := disasters[run%len(disasters)]
		t.Run(disaster.name, func(t *testing.T) {
			d, rng := newDrill(t), harness.NewRand(seed, run)
			disaster.inject(d)
			for range 10 {
				d.makeMistake(rng)
			}
			d.followAdvice()
			d.checkData()
		})
	}
}
