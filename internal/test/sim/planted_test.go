package sim_test

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/internal/test/testenv"
)

// plantedBug is a plausible programming error that the simulation must detect.
type plantedBug struct {
	name     string
	maxSeeds int // One of this many seeds must expose the bug
	edits    []edit
	args     []string // Test flags that select the simulation
}

// edit replaces text that occurs exactly once in a source file. All bugs are compiled into one
// binary, so the replacement must behave like the original unless PLANTED is true. PLANTED expands
// to a check that UNKAI_PLANTED names the bug.
type edit struct {
	file, original, replacement string
}

var clearRun = []string{"-test.run", "TestClearPrefix"}

var (
	plannedRun = []string{"-test.run", "^TestPlannedWorkFailsNoRequest$"}
	portsRun   = []string{"-test.run", "^TestPortsUnderFaults$"}
)

var plantedBugs = []plantedBug{
	{"coordinators compete during planned work", 150, []edit{{ // About one seed in 30 exposes it
		"internal/datapath/coordinator/turn.go",
		"return c.cfg.Turns != nil &&",
		"return !PLANTED && c.cfg.Turns != nil &&",
	}}, plannedRun},
	{"a Redis command in doubt runs again", 20, []edit{{
		"internal/server/redis/programs.go",
		"	case res.Status == unkai.NotStored,",
		"	case PLANTED && res.Status == unkai.InDoubt, res.Status == unkai.NotStored,",
	}}, portsRun},
	{"a prefix delete misses the always-writable keys of unreachable nodes", 40, []edit{{
		"internal/query/bulkdelete/deleter.go",
		"	return d.endWithFlush(",
		"	if PLANTED {\n		return nil\n	}\n	return d.endWithFlush(",
	}}, clearRun},
	{"a flush removes the later writes of a node that missed it", 40, []edit{{
		"internal/core/topology/late_writes.go",
		"	return hasEventual &&",
		"	return !PLANTED && hasEventual &&",
	}}, clearRun},
	{"the release of a lock overtakes a write", 10, []edit{{
		"internal/server/memcache/order.go",
		"	if c.extended ||",
		"	if PLANTED || c.extended ||",
	}}, []string{"-test.run", "^TestLocksProtectUpdates$"}},
	{"a write is acknowledged by W-1 replicas", 20, []edit{{
		"internal/datapath/coordinator/round_steps.go",
		"		if q.isAccepted(p.Votes.Yes) {\n			s := c.stripeFor",
		"		if q.isAccepted(p.Votes.Yes) || PLANTED && p.Votes.Yes.Count() >= q.route.Write.Current.Required-1 {\n			s := c.stripeFor",
	}}, randomFaults},
	{"a read returns a value that is not chosen", 40, []edit{{
		"internal/datapath/coordinator/round_steps.go",
		"(absent || r.route.IsChosen(q.votes.Epoch, q.highestHolders())) && !r.needsReplication(q) {",
		"(PLANTED && q.highestHolders() > 0 || (absent || r.route.IsChosen(q.votes.Epoch, q.highestHolders())) && !r.needsReplication(q)) {",
	}}, randomFaults},
	{"a promise is not persisted", 20, []edit{{
		"internal/datapath/replica/replica.go",
		"	rec := c.Found.Record\n	rec.Promise = s.Promised\n",
		"	if PLANTED {\n		l.Unlock()\n		c.Status = OK\n		return true\n	}\n	rec := c.Found.Record\n	rec.Promise = s.Promised\n",
	}}, []string{"-test.run", "^TestCompetingCoordinators$"}},
	{"an in-doubt write is retried", 40, []edit{{
		"internal/datapath/router/fanout.go",
		"if mayHaveExecuted && !command.IsReadOnly(&f.batch.Ops[i]) {",
		"if !PLANTED && mayHaveExecuted && !command.IsReadOnly(&f.batch.Ops[i]) {",
	}}, randomFaults},
	{"a request from an old epoch is not fenced", 40, []edit{{
		"internal/datapath/replica/replica.go",
		"if c.Epoch == route.Epoch && (r.hints != nil || r.isMember(route)) {",
		"if (PLANTED || c.Epoch == route.Epoch) && (r.hints != nil || r.isMember(route)) {",
	}}, []string{"-test.run", "^TestFaultAtMigrationStep$/stall_leaving$"}},
	{"a recovery keeps the ID of the handshake", 10, []edit{{
		"internal/core/topology/recovery.go",
		"{ return cmp.Or(v.Recovery.ID, v.ClusterID) }",
		"{\n	if PLANTED {\n		return v.ClusterID\n	}\n	return cmp.Or(v.Recovery.ID, v.ClusterID)\n}",
	}}, recoveries},
	{"a node does not persist that it is fenced", 10, []edit{{
		"internal/cluster/recovery/participant.go",
		"Fenced: true}",
		"Fenced: !PLANTED}",
	}}, recoveries},
	{"a stale data directory is not detected", 80, []edit{{
		"internal/cluster/membership/startup.go",
		"if st.stale = st.addrs.book.IsStaleCopy(); st.stale {",
		"if st.stale = !PLANTED && st.addrs.book.IsStaleCopy(); st.stale {",
	}}, withFrequentFaults("backup,restore")},
	{"a node that lost its data keeps its incarnation", 60, []edit{{
		"internal/cluster/membership/startup.go",
		"st.joinCluster(ctx, !st.cfg.Dir.IsNew()",
		"st.joinCluster(ctx, !PLANTED && !st.cfg.Dir.IsNew()",
	}}, randomFaults},
	{"a tombstone is purged without confirmation from the replicas", 40, []edit{{
		"internal/datapath/sweep/purge.go",
		"		if blocker.Reason == NotBlocked {\n",
		"		if PLANTED || blocker.Reason == NotBlocked {\n",
	}}, randomFaults},
	{"reads switch to the joining set before any replica has copied the bucket", 60, []edit{{
		"internal/core/topology/migration.go",
		"	return count >= len(s.Replicas)-write+1",
		"	return PLANTED || count >= len(s.Replicas)-write+1",
	}}, randomFaults},
	{"the old copy is dropped before reads switch", 60, []edit{
		{
			"internal/replication/transfer/scheduler.go",
			"		m.markTransferred(b, bytes)",
			"		m.markTransferred(b, bytes)\n		if r := m.Topology().Route(b); PLANTED && !slices.ContainsFunc(r.Members, func(id unkai.NodeID) bool {\n			return id == m.Self && r.Write.Joining.Members.Has(slices.Index(r.Members, id))\n		}) {\n			_ = m.Replica.Drop(b)\n		}",
		},
		{
			"internal/datapath/replica/replica.go",
			"	if r.isMember(r.topology().Route(b)) {\n		return nil",
			"	if route := r.topology().Route(b); r.isMember(route) && !(PLANTED && route.Joining) {\n		return nil",
		},
	}, randomFaults},
	{"a bulk write overwrites newer records", 40, []edit{{
		"internal/test/sim/bulk.go",
		"	return !known && !full",
		"	return (PLANTED || !known) && !full",
	}}, randomFaults},
	{"records that a bulk write skipped count as written", 40, []edit{{
		"internal/datapath/replica/bulk_install.go",
		"batch, a.skipped[:0], &store.Write{Callback: a})\n",
		"batch, a.skipped[:0], &store.Write{Callback: a})\n	if PLANTED {\n		a.skipped = a.skipped[:0]\n	}\n",
	}}, randomFaults},
	{"a bucket is reported as transferred without being sent", 60, []edit{{
		"internal/replication/transfer/scheduler.go",
		"	bytes, err := send(ctx, b, startEpoch)",
		"	if PLANTED {\n		send = func(context.Context, unkai.Bucket, unkai.Epoch) (int64, error) { return 0, nil }\n	}\n	bytes, err := send(ctx, b, startEpoch)",
	}}, randomFaults},
	{"a hint is deleted before the replicas store it", 60, []edit{{
		"internal/datapath/eventual/hinted_handoff.go",
		"	if acks < max(want, 1) {",
		"	if !PLANTED && acks < max(want, 1) {",
	}}, alwaysWritable},
	{"an always-writable tombstone is purged after a fixed time", 60, []edit{{
		"internal/datapath/sweep/eventual.go",
		"	remaining, changed := stored.Purge(w.Schedule.engine.Watermark(w.bucket), w.top.FlushOf(e.Key))",
		"	mark := w.Schedule.engine.Watermark(w.bucket)\n	if PLANTED {\n		mark.Counter, mark.Seat = uint64(w.now-10_000-1_704_067_200_000)/16*1024, 1<<15\n	}\n	remaining, changed := stored.Purge(mark, w.top.FlushOf(e.Key))",
	}}, alwaysWritable},
	{"a replica that rejected a write still serves reads alone", 1, []edit{{
		"internal/datapath/replica/call.go",
		"	if c.Status != OK && c.Causal != nil {",
		"	if !PLANTED && c.Status != OK && c.Causal != nil {",
	}}, outage("full_disk")},
	{"a retried set does not cancel its first attempt", 10, []edit{{
		"internal/datapath/router/eventual.go",
		"	f.retries[i]++",
		"	if PLANTED {\n		return\n	}\n	f.retries[i]++",
	}}, outage("outbound_partition")},
	{"siblings are ordered by their dots", 10, []edit{{
		"internal/datapath/eventual/task.go",
		"	if bt.top.SupportsVersionStamps() {",
		"	if !PLANTED && bt.top.SupportsVersionStamps() {",
	}}, outage("repeated_restarts")},
	{"a fallback coordinator starts a counter entry for each increment and folds them", 10, []edit{
		{
			"internal/datapath/eventual/coordinator.go",
			"	if state.lastStore != target {",
			"	if PLANTED && target != c.cfg.Local || state.lastStore != target {",
		},
		{
			"internal/datapath/eventual/task.go",
			"t.canSkipFetch() && !t.isLocal &&",
			"PLANTED || t.canSkipFetch() && !t.isLocal &&",
		},
	}, outage("long_fallback")},
	{"the deadline of a set ignores network latency", 10, []edit{{
		"internal/datapath/router/deadline.go",
		"	ts := c.last + timestamp(",
		"	if PLANTED {\n		extension = 0\n	}\n	ts := c.last + timestamp(",
	}}, outage("very_slow_links")},
	{"a query accepts one response fewer than a quorum", 40, []edit{{
		"internal/query/listing/query_quorum.go",
		"; have < need {",
		"; have < need && (!PLANTED || have+1 < need) {",
	}}, listings},
}

// These flags each select one simulation test.
var (
	randomFaults   = []string{"-test.run", "^TestRandomFaults$"}
	alwaysWritable = []string{"-test.run", "^TestAlwaysWritable$"}
	recoveries     = []string{"-test.run", "^TestRecovery$"}
	listings       = []string{"-test.run", "^TestListingsAreLinearizable$"}
)

// withFrequentFaults selects TestRandomFaults and makes the comma-separated faults more frequent.
func withFrequentFaults(faults string) []string {
	return slices.Concat(randomFaults, []string{"-frequent", faults})
}

// outage selects one case of TestOutages.
func outage(name string) []string { return []string{"-test.run", "^TestOutages$/^" + name + "$"} }

// This is a mutation test of the simulation: each bug must make at least one run fail. The same seed
// must pass without the bug. This control run excludes seeds that fail regardless of the bug.
func TestSimulationFindsPlantedBugs(t *testing.T) {
	if !testenv.IsThorough() {
		t.Skip("rebuilds the nodes and runs hundreds of simulations; run .ci/run planted")
	}
	binary := buildWithBugs(t)
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			t.Parallel()
			for run := 1; run <= bug.maxSeeds; run++ {
				args := append(slices.Clone(bug.args), "-seed", strconv.Itoa(1000+run))
				out, failed := runSimulation(t, binary, args, bug.name)
				if !failed {
					continue
				}
				if controlOut, controlFailed := runSimulation(t, binary, args, ""); controlFailed {
					t.Fatalf("the simulation with %q also fails without the bug:\n%s", args, controlOut)
				}
				t.Logf("found in run %d: %s", run, firstFailure(out))
				return
			}
			t.Errorf("not found in %d runs", bug.maxSeeds)
		})
	}
}

// runSimulation runs the test binary with the named bug enabled. An empty name enables no bug.
func runSimulation(t *testing.T, binary string, args []string, bug string) (output string, failed bool) {
	t.Helper()
	cmd := exec.Command(binary, args...)
	cmd.Env = append(os.Environ(), "TMPDIR="+t.TempDir(), "UNKAI_PLANTED="+bug)
	out, err := cmd.CombinedOutput()
	if err != nil && !strings.Contains(string(out), "    --- FAIL: Test") {
		t.Fatalf("the simulation with %q and bug %q did not run: %v\n%s", args, bug, err, out)
	}
	return string(out), err != nil
}

// This test runs in the gate, so it reports early that a source change has broken an edit.
func TestPlantedBugEditsApply(t *testing.T) {
	applyEdits(t, "../../..")
}

// applyEdits applies the edits of all bugs in memory. It returns the contents of the changed and
// added files by path relative to root.
func applyEdits(t *testing.T, root string) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, bug := range plantedBugs {
		for _, e := range bug.edits {
			if files[e.file] == "" {
				source, err := os.ReadFile(filepath.Join(root, e.file))
				if err != nil {
					t.Fatal(err)
				}
				files[e.file] = string(source)
			}
			if n := strings.Count(files[e.file], e.original); n != 1 {
				t.Fatalf("cannot plant the bug %q: %s contains this text %d times, want 1:\n%s", bug.name, e.file, n, e.original)
			}
			replacement := strings.ReplaceAll(e.replacement, "PLANTED", fmt.Sprintf("(planted == %q)", bug.name))
			files[e.file] = strings.Replace(files[e.file], e.original, replacement, 1)
			dir := filepath.Dir(e.file)
			files[filepath.Join(dir, "planted.go")] = "package " + filepath.Base(dir) + "\n\nimport \"os\"\n\nvar planted = os.Getenv(\"UNKAI_PLANTED\")\n"
		}
	}
	return files
}

// buildWithBugs compiles this package's tests with all bugs planted, and returns the binary's path.
func buildWithBugs(t *testing.T) (binary string) {
	t.Helper()
	root, err := filepath.Abs("../../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	writeFile := func(name, text string) string {
		name = filepath.Join(dir, name)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	overlay := seededRuntimeOverlay(t, dir)
	for file, text := range applyEdits(t, root) {
		overlay[filepath.Join(root, file)] = writeFile(strconv.Itoa(len(overlay))+".go", text)
	}
	replace, err := json.Marshal(map[string]map[string]string{"Replace": overlay})
	if err != nil {
		t.Fatal(err)
	}
	binary = filepath.Join(dir, "sim.test")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", writeFile("overlay.json", string(replace)), "-o", binary, ".").CombinedOutput(); err != nil {
		t.Fatalf("build the test binary: %v\n%s", err, out)
	}
	return binary
}

// seededRuntimeOverlay returns the build overlay that makes the Go runtime deterministic, so that a
// commit always finds each bug with the same seed. The overlay is empty if this Go version is not
// supported.
func seededRuntimeOverlay(t *testing.T, dir string) map[string]string {
	t.Helper()
	var overlay struct{ Replace map[string]string }
	if out, err := exec.Command("go", "run", "./seeded", dir).CombinedOutput(); err != nil {
		t.Logf("runs are not deterministic with this Go version: %s", out)
		return map[string]string{}
	}
	text, err := os.ReadFile(filepath.Join(dir, "overlay.json"))
	if err == nil {
		err = json.Unmarshal(text, &overlay)
	}
	if err != nil {
		t.Fatal(err)
	}
	return overlay.Replace
}

// firstFailure returns the first failure message in a test's output. It skips the summary of a run.
func firstFailure(out string) string {
	for line := range strings.Lines(out) {
		if strings.Contains(line, "_test.go:") && !strings.Contains(line, "answered") {
			return strings.TrimSpace(line)
		}
	}
	return "no failure message"
}
