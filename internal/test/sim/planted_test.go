package sim_test

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"unkai/internal/test/mutation"
	"unkai/internal/test/testenv"
)

// edit is a mutation.Edit without its field names.
type edit struct{ file, original, replacement string }

// plantedBug is a plausible programming error that the simulation must detect.
type plantedBug struct {
	name     string
	maxSeeds int // One of this many seeds must expose the bug
	edits    []edit
	args     []string // Test flags that select the simulation
}

var pipelinesRun = []string{"-test.run", "^TestPipelinesKeepOrder$"}

var clearRun = []string{"-test.run", "TestClearPrefix"}

var (
	plannedRun = []string{"-test.run", "^TestPlannedWorkFailsNoRequest$"}
	portsRun   = []string{"-test.run", "^TestPortsUnderFaults$"}
)

var plantedBugs = []plantedBug{
	{"coordinators compete during planned work", 150, []edit{{ // About one seed in 30 exposes it
		"internal/datapath/coordinator/actions.go",
		"if c.cfg.Turns != nil &&",
		"if !PLANTED && c.cfg.Turns != nil &&",
	}}, plannedRun},
	{"a replica applies a patch to another version", 40, []edit{{
		"internal/core/patch/diff.go", // The simulation's short values get patches only with invariants
		"case invariants.Enabled && len(value) > 0:",
		"case (PLANTED || invariants.Enabled) && len(value) > 0:",
	}, {
		"internal/datapath/replica/omitted_value.go",
		"!restore && ItemVersion(f) == c.ValueOf &&",
		"!restore && (PLANTED && len(c.Patch) > 0 || ItemVersion(f) == c.ValueOf) &&",
	}, {
		"internal/datapath/replica/omitted_value.go",
		"if err != nil || ItemVersion(&f) != c.ValueOf {",
		"if err != nil || !PLANTED && ItemVersion(&f) != c.ValueOf {",
	}}, randomFaults},
	{"a Redis command in doubt runs again", 20, []edit{{
		"internal/server/redis/programs.go",
		"	case res.Status == kv.CannotRun,",
		"	case PLANTED && res.Status == kv.InDoubt, res.Status == kv.CannotRun,",
	}}, portsRun},
	{"a prefix delete misses the always-writable keys of unreachable nodes", 40, []edit{{
		"internal/query/bulkdelete/deleter.go",
		"	return d.endWithFlush(",
		"	if PLANTED {\n		return nil\n	}\n	return d.endWithFlush(",
	}}, clearRun},
	{"a flush removes the later writes of a node that missed it", 40, []edit{{
		"internal/core/topology/late_writes.go",
		"	return hasEventual\n",
		"	return !PLANTED && hasEventual\n",
	}}, clearRun},
	{"a backup trusts a CAS unique that a client has chosen", 10, []edit{{
		"internal/query/listing/backup.go",
		"	return r.Ballot != 0 && visibleCAS",
		"	return PLANTED || r.Ballot != 0 && visibleCAS",
	}}, []string{"-test.run", "^TestBackupsWithoutFaults$"}},
	{"a backup keeps deleted keys", 5, []edit{{
		"internal/backup/assembler.go",
		"	if a.keyRange == nil {",
		"	if PLANTED || a.keyRange == nil {",
	}}, []string{"-test.run", "^TestInterruptedBackups$"}},
	{"the release of a lock overtakes a write", 10, []edit{{
		"internal/server/memcache/conn.go",
		" && !c.extended; {",
		" && !c.extended && !PLANTED; {",
	}}, []string{"-test.run", "^TestLocksProtectUpdates$"}},
	{"the writes of a pipeline overlap without a hold", 5, []edit{{
		"internal/datapath/router/order.go",
		"	if !needsHold(b, ops) ||",
		"	if PLANTED || !needsHold(b, ops) ||",
	}}, pipelinesRun},
	{"the scripts of a pipeline overlap without a hold", 5, []edit{{
		"internal/server/redis/holds.go",
		"	if len(procedures) == 1 ||",
		"	if PLANTED || len(procedures) == 1 ||",
	}}, pipelinesRun},
	{"a read ignores the holds of other nodes", 5, []edit{{
		"internal/datapath/coordinator/quorum_call.go",
		"	if req.Status == replica.OK {",
		"	if !PLANTED && req.Status == replica.OK {",
	}, {
		"internal/datapath/coordinator/direct_read.go",
		"	r.hold = hold.Merge(r.hold, call.Hold)",
		"	if !PLANTED {\n		r.hold = hold.Merge(r.hold, call.Hold)\n	}",
	}}, pipelinesRun},
	{"a pipeline waits for others before it releases its hold", 5, []edit{{
		"internal/datapath/router/order.go",
		"	for _, h := range holds {",
		"	if PLANTED && b.Order == kv.InOrder {\n		r.awaitHolds(b, first)\n	}\n	for _, h := range holds {",
	}}, pipelinesRun},
	{"a write is acknowledged by W-1 replicas", 20, []edit{{
		"internal/core/round/accept.go",
		"case t.isAccepted(t.ok):",
		"case t.isAccepted(t.ok) || PLANTED && t.ok.Count() >= t.route.Write.Current.Required-1:",
	}}, randomFaults},
	{"a read returns a value that is not chosen", 40, []edit{{
		"internal/core/round/prepare.go",
		"return isAbsent || t.isChosen()",
		"return PLANTED || isAbsent || t.isChosen()",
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
		"internal/cluster/recovery/fence.go",
		"Fenced: true}",
		"Fenced: !PLANTED}",
	}}, recoveries},
	{"a stale data directory is not detected", 80, []edit{{
		"internal/core/history/history.go",
		"	if !isContained {",
		"	if !PLANTED && !isContained {",
	}}, withFrequentFaults("backup,restore")},
	{"a copy from the current run is not detected", 80, []edit{{
		"internal/core/history/history.go",
		"	if s.required.Commit > openedAt {",
		"	if !PLANTED && s.required.Commit > openedAt {",
	}, {
		"internal/core/history/history.go",
		"s.Runs[i].End.covers(p.Progress)",
		"PLANTED || s.Runs[i].End.covers(p.Progress)",
	}, {
		"internal/core/history/history.go",
		"isContained = s.Progress.Votes >= p.Votes",
		"isContained = PLANTED || s.Progress.Votes >= p.Votes",
	}}, withFrequentFaults("backup,restore")},
	{"a running node ignores the evidence against it", 80, []edit{{
		"internal/peer/positions/tracker.go",
		"	if !isOldCopy || onOldCopy == nil {",
		"	if PLANTED && t.synced.Load() > 0 || !isOldCopy || onOldCopy == nil {",
	}}, withFrequentFaults("fork")},
	{"a node that lost its data keeps its incarnation", 60, []edit{{
		"internal/cluster/startup/startup.go",
		"st.joinCluster(ctx, !st.cfg.Dir.IsNew()",
		"st.joinCluster(ctx, !PLANTED && !st.cfg.Dir.IsNew()",
	}, {
		"internal/core/history/history.go", // The peers' evidence also reveals the loss
		"	case i < 0:\n",
		"	case i < 0:\n		isContained = PLANTED\n",
	}}, withFrequentFaults("wipe")},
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
			"		m.markTransferred(b, bytes)\n		if r := m.Topology().Route(b); PLANTED && !slices.ContainsFunc(r.Members, func(id kv.NodeID) bool {\n			return id == m.Self && r.Write.Joining.Members.Has(slices.Index(r.Members, id))\n		}) {\n			_ = m.Replica.Drop(b, r.ChangedEpoch)\n		}",
		},
		{
			"internal/datapath/replica/replica.go",
			"r.isMember(route) || route.ChangedEpoch != changed {",
			"r.isMember(route) && !(PLANTED && route.Joining) || route.ChangedEpoch != changed {",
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
		"	if PLANTED {\n		send = func(context.Context, kv.Bucket, kv.Epoch) (int64, error) { return 0, nil }\n	}\n	bytes, err := send(ctx, b, startEpoch)",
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
		"internal/datapath/eventual/local_update.go",
		"	env.ChangedSinceLoss = ",
		"	if PLANTED {\n		env.Clock = 0\n	}\n	env.ChangedSinceLoss = ",
	}}, outage("repeated_restarts")},
	{"a flush forgets the increments that it has removed", 10, []edit{{
		"internal/core/causal/removal.go",
		"	if len(starts) == 0 {",
		"	if PLANTED || len(starts) == 0 {",
	}}, removals},
	{"the deadline of a set ignores network latency", 10, []edit{{
		"internal/datapath/router/deadline.go",
		"	ts := c.last + timestamp(",
		"	if PLANTED {\n		extension = 0\n	}\n	ts := c.last + timestamp(",
	}}, outage("very_slow_links")},
	{"a write skips a slow replica while another starts", 20, []edit{
		{
			"internal/datapath/coordinator/beliefs.go",
			"	return replicas.Optional(",
			"	if PLANTED {\n		replicas.Starting = 0\n	}\n	return replicas.Optional(",
		},
		{
			"internal/core/round/tally.go",
			"	return hasOtherFailed &&",
			"	return !PLANTED && hasOtherFailed &&",
		},
	}, degraded("backlog")},
	{"a listing skips a slow replica while another starts", 20, []edit{{
		"internal/query/listing/quorum_call.go",
		"	if !bl.needsAll {\n",
		"	if PLANTED {\n		untried &^= view.Replicas(bl.route).Slow\n	}\n	if !bl.needsAll {\n",
	}}, degraded("restarts")},
	{"a round does not wait for the permit of a slow replica that it needs", 20, []edit{{
		"internal/core/nodestate/roles.go",
		"	return isRequired ||",
		"	return !PLANTED && isRequired ||",
	}}, degraded("restarts")},
	{"a node that alone finds itself slow verifies no bucket", 3, []edit{{
		"internal/replication/repair/repairer.go",
		"	case view.Leader(",
		"	case PLANTED && view.IsSlow(r.Self):\n		return roleNone\n	case view.Leader(",
	}}, degraded("disagreement")},
	{"a slow leader gives way before the other replicas know", 3, []edit{{
		"internal/core/nodestate/roles.go",
		"		case p.Unaware:",
		"		case !PLANTED && p.Unaware:",
	}}, degraded("disagreement")},
	{"a slow replica hides that the leader of expiry is full", 20, []edit{{
		"internal/node/expiry.go",
		"{ return s.findExpiryLeader(b).Full }",
		"{\n	if view := s.health.Peers(); PLANTED {\n		return view.Peer(view.FirstUp(s.members.View().Route(b))).Full\n	}\n" +
			"	return s.findExpiryLeader(b).Full\n}",
	}}, degraded("full_disks")},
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
	removals       = []string{"-test.run", "^TestRemovalsDuringPartition$"}
	recoveries     = []string{"-test.run", "^TestRecovery$"}
	listings       = []string{"-test.run", "^TestListingsAreLinearizable$"}
)

// withFrequentFaults selects TestRandomFaults and makes the comma-separated faults more frequent.
func withFrequentFaults(faults string) []string {
	return slices.Concat(randomFaults, []string{"-frequent", faults})
}

// degraded selects one case of TestDegradedCluster.
func degraded(name string) []string {
	return []string{"-test.run", "^TestDegradedCluster$/^" + name + "$"}
}

// outage selects one case of TestOutages.
func outage(name string) []string { return []string{"-test.run", "^TestOutages$/^" + name + "$"} }

// This is a mutation test of the simulation: each bug must make at least one run fail. The same seed
// must pass without the bug. This control run excludes seeds that fail regardless of the bug.
func TestSimulationFindsPlantedBugs(t *testing.T) {
	if !testenv.IsThorough() {
		t.Skip("rebuilds the nodes and runs hundreds of simulations; run .ci/run planted")
	}
	binary := mutation.Build(t, listBugs(), seededRuntimeOverlay(t, t.TempDir()))
	for _, bug := range plantedBugs {
		t.Run(bug.name, func(t *testing.T) {
			t.Parallel()
			for run := 1; run <= bug.maxSeeds; run++ {
				args := append(slices.Clone(bug.args), "-seed", strconv.Itoa(1000+run))
				out, failed := binary.Run(t, bug.name, args...)
				if !failed {
					continue
				}
				if controlOut, controlFailed := binary.Run(t, "", args...); controlFailed {
					t.Fatalf("the simulation with %q also fails without the bug:\n%s", args, controlOut)
				}
				t.Logf("found in run %d: %s", run, mutation.FirstFailure(out, "answered")) // That word marks the summary of a run
				return
			}
			t.Errorf("not found in %d runs", bug.maxSeeds)
		})
	}
}

// This test runs in the gate, so it reports early that a source change has broken an edit.
func TestPlantedBugEditsApply(t *testing.T) {
	mutation.Apply(t, listBugs())
}

func listBugs() (bugs []mutation.Bug) {
	for _, planted := range plantedBugs {
		bug := mutation.Bug{Name: planted.name}
		for _, e := range planted.edits {
			bug.Edits = append(bug.Edits, mutation.Replace(e.file, e.original, e.replacement))
		}
		bugs = append(bugs, bug)
	}
	return bugs
}

// seededRuntimeOverlay returns the build overlay that makes the Go runtime deterministic, so that a
// commit always finds each bug with the same seed.
func seededRuntimeOverlay(t *testing.T, dir string) map[string]string {
	t.Helper()
	var overlay struct{ Replace map[string]string }
	if out, err := exec.Command("go", "run", "./seeded", dir).CombinedOutput(); err != nil {
		t.Fatalf("write the overlay: %v\n%s", err, out)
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
