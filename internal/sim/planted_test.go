package sim_test

import (
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var planted = flag.Bool("planted", false, "build nodes with mistakes in them, and see that the worlds find each; some minutes")

// mistake is one that somebody might make.
type mistake struct {
	name  string
	seeds int // worlds in which it has to be found
	edits []edit
	args  []string // of the worlds, if not just any will find it
}

// edit is a change of one file of the module. All mistakes are built into one program, so what
// takes a place does what was there before unless PLANTED, which says that this mistake is made.
type edit struct {
	file    string
	is, was string // what stands in it, and what takes its place
}

var mistakes = []mistake{
	{"acknowledged at W-1", 20, []edit{{
		"internal/datapath/coordinator/lead.go",
		"		if q.accepted(p.Tally.Yes) {\n			s := c.stripe",
		"		if q.accepted(p.Tally.Yes) || PLANTED && p.Tally.Yes.Count() >= q.route.Write.Present.Need-1 {\n			s := c.stripe",
	}}, nil},
	{"a read does not finish what it found unfinished", 40, []edit{{
		"internal/datapath/coordinator/lead.go",
		"(absent || r.route.Chosen(q.tally.Epoch, q.holding())) && !r.unreplicated(q) {",
		"(PLANTED && q.holding() > 0 || (absent || r.route.Chosen(q.tally.Epoch, q.holding())) && !r.unreplicated(q)) {",
	}}, nil},
	{"a promise is forgotten at a restart", 400, []edit{{
		"internal/datapath/replica/replica.go",
		"	rec := c.Found.Record\n	rec.Promise = s.Promised\n",
		"	if PLANTED {\n		l.Unlock()\n		c.Status = OK\n		return true\n	}\n	rec := c.Found.Record\n	rec.Promise = s.Promised\n",
	}}, []string{"-test.run", "^TestWorlds$", "-often", "crash,power cut,half"}},
	{"what is in doubt is tried again", 40, []edit{{
		"internal/datapath/router/fan.go",
		"if sent && !command.ReadsOnly(&f.b.Ops[i]) {",
		"if !PLANTED && sent && !command.ReadsOnly(&f.b.Ops[i]) {",
	}}, nil},
	{"an earlier topology is not fenced", 40, []edit{{
		"internal/datapath/replica/replica.go",
		"if c.Epoch == route.Epoch && (r.hints || r.member(route)) {",
		"if (PLANTED || c.Epoch == route.Epoch) && (r.hints || r.member(route)) {",
	}}, []string{"-test.run", "^TestHandOver$/stall_leaving$", "-steps"}},
	{"an old copy of a data directory is not noticed", 80, []edit{{
		"internal/cluster/membership/rejoin.go",
		"if m.stale = m.book.Older(); m.stale && m.cfg.Restored {",
		"if m.stale = !PLANTED && m.book.Older(); m.stale && m.cfg.Restored {",
	}}, []string{"-test.run", "^TestWorlds$", "-often", "backup,restore"}},
	{"an emptied node goes on as the one it was", 60, []edit{{
		"internal/cluster/membership/topology.go",
		"m.join(ctx, !m.cfg.Dir.Created()",
		"m.join(ctx, !PLANTED && !m.cfg.Dir.Created()",
	}}, nil},
	{"a tombstone is purged after a time, without asking", 40, []edit{{
		"internal/datapath/replica/sweep.go",
		"		if hold.Held == NotHeld {\n",
		"		if PLANTED || hold.Held == NotHeld {\n",
	}}, nil},
	{"a bucket is read at its new set before anybody has settled it", 60, []edit{{
		"internal/core/topology/move.go",
		"	return said >= len(s.Replicas)-write+1",
		"	return PLANTED || said >= len(s.Replicas)-write+1",
	}}, nil},
	{"the old copy is dropped before the switch", 60, []edit{
		{
			"internal/replication/transfer/work.go",
			"		m.transferred.Store(b, arrival{since, bytes})",
			"		m.transferred.Store(b, arrival{since, bytes})\n		if r := m.Topology().Route(b); PLANTED && !slices.ContainsFunc(r.Members, func(id unkai.NodeID) bool {\n			return id == m.Self && r.Write.Joining.Members.Has(slices.Index(r.Members, id))\n		}) {\n			_ = m.Replica.Drop(b)\n		}",
		},
		{
			"internal/datapath/replica/replica.go",
			"	if r.member(r.topology().Route(b)) {\n		return nil",
			"	if route := r.topology().Route(b); r.member(route) && !(PLANTED && route.Joining) {\n		return nil",
		},
	}, nil},
	{"records written together take the place of newer ones", 40, []edit{{
		"internal/sim/bulk.go",
		"	return !known && !full",
		"	return (PLANTED || !known) && !full",
	}}, nil},
	{"what was left out of records written together counts as written", 40, []edit{{
		"internal/datapath/replica/bulk.go",
		"fit, a.left[:0], &store.Write{Done: a})\n",
		"fit, a.left[:0], &store.Write{Done: a})\n	if PLANTED {\n		a.left = a.left[:0]\n	}\n",
	}}, nil},
	{"a bucket is switched before its keys were settled", 60, []edit{{
		"internal/replication/transfer/work.go",
		"	bytes, err := send(ctx, b, since)",
		"	if PLANTED {\n		send = func(context.Context, unkai.Bucket, unkai.Epoch) (int64, error) { return 0, nil }\n	}\n	bytes, err := send(ctx, b, since)",
	}}, nil},
	{"a hint is dropped before replicas hold it", 60, []edit{{
		"internal/datapath/eventual/handover.go",
		"	if have < max(want, 1) {",
		"	if !PLANTED && have < max(want, 1) {",
	}}, alwaysWorlds},
	{"a delete is forgotten after a time", 60, []edit{{
		"internal/datapath/replica/forget.go",
		"	left, changed := held.Forget(r.engine.Watermark(w.bucket), w.top.Flushed)",
		"	mark := r.engine.Watermark(w.bucket)\n	if PLANTED {\n		mark = unkai.Watermark{Counter: uint64(w.now-10_000-1_704_067_200_000) / 16 * unkai.Stride, Seat: 1 << 15}\n	}\n	left, changed := held.Forget(mark, w.top.Flushed)",
	}}, alwaysWorlds},
	{"a replica that rejected a write still serves reads alone", 1, []edit{{
		"internal/datapath/replica/call.go",
		"	if c.Status != OK && c.Known != nil {",
		"	if !PLANTED && c.Status != OK && c.Known != nil {",
	}}, outage("full_disk")},
	{"a retried set does not cancel its first attempt", 10, []edit{{
		"internal/datapath/router/always.go",
		"	f.retries[i]++",
		"	if PLANTED {\n		return\n	}\n	f.retries[i]++",
	}}, outage("one-way_cut")},
	{"siblings are ordered by their dots", 10, []edit{{
		"internal/datapath/eventual/task.go",
		"	if w.top.StampsVersions() {",
		"	if !PLANTED && w.top.StampsVersions() {",
	}}, outage("repeated_restarts")},
	{"a stand-in starts a counter entry for each increment, and folds them", 10, []edit{
		{
			"internal/datapath/eventual/eventual.go",
			"	if at.keeper != keeper {",
			"	if PLANTED && keeper != c.cfg.Local || at.keeper != keeper {",
		},
		{
			"internal/datapath/eventual/task.go",
			"Stable: t.sure() &&",
			"Stable: PLANTED || t.sure() &&",
		},
	}, outage("long_stand-in")},
	{"the deadline of a set ignores the distance", 10, []edit{{
		"internal/datapath/router/fresh.go",
		"	m := c.last + moment(",
		"	if PLANTED {\n		extension = 0\n	}\n	m := c.last + moment(",
	}}, outage("slow_links")},
	{"a question asks a replica too few", 40, []edit{{
		"internal/query/listing/vote.go",
		"; have < need {",
		"; have < need && (!PLANTED || have+1 < need) {",
	}}, findWorlds},
}

// alwaysWorlds are those that have always writable keys.
var alwaysWorlds = []string{"-test.run", "^TestAlwaysWritable$"}

// outage selects one case of TestOutages.
func outage(name string) []string { return []string{"-test.run", "^TestOutages$/^" + name + "$"} }

// findWorlds are those in which keys are found by their values.
var findWorlds = []string{"-test.run", "^TestListsAreReads$"}

// Each mistake is found by a world that has it.
func TestPlantedMistakesAreFound(t *testing.T) {
	if !*planted {
		t.Skip("it builds the nodes anew, and runs some hundred worlds: run it with -planted")
	}
	program := buildPlanted(t)
	for _, m := range mistakes {
		t.Run(m.name, func(t *testing.T) {
			t.Parallel()
			for tried := 1; tried <= m.seeds; tried++ {
				args := m.args
				if args == nil {
					args = []string{"-test.run", "^TestWorlds$"}
				}
				run := exec.Command(program, append(slices.Clone(args), "-seed", strconv.Itoa(1000+tried))...)
				run.Env = append(os.Environ(), "TMPDIR="+t.TempDir(), "UNKAI_PLANTED="+m.name)
				out, err := run.CombinedOutput()
				if err == nil {
					continue
				}
				if !strings.Contains(string(out), "    --- FAIL: Test") {
					t.Fatalf("it did not run: %v\n%s", err, out)
				}
				t.Logf("found in world %d: %s", tried, firstFailure(string(out)))
				return
			}
			t.Errorf("not found in %d worlds", m.seeds)
		})
	}
}

// Each mistake can still be made: what it takes the place of is there.
func TestMistakesCanBePlanted(t *testing.T) {
	plant(t, filepath.Join("..", ".."))
}

// plant returns the files that have mistakes, with all of them, each made only if the
// environment names it.
func plant(t *testing.T, root string) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, m := range mistakes {
		for _, e := range m.edits {
			if files[e.file] == "" {
				right, err := os.ReadFile(filepath.Join(root, e.file))
				if err != nil {
					t.Fatal(err)
				}
				files[e.file] = string(right)
			}
			if strings.Count(files[e.file], e.is) != 1 {
				t.Fatalf("%s has changed: what a mistake takes the place of is not there once:\n%s", e.file, e.is)
			}
			was := strings.ReplaceAll(e.was, "PLANTED", fmt.Sprintf("(planted == %q)", m.name))
			files[e.file] = strings.Replace(files[e.file], e.is, was, 1)
			dir := filepath.Dir(e.file)
			files[filepath.Join(dir, "planted.go")] = "package " + filepath.Base(dir) + "\n\nimport \"os\"\n\nvar planted = os.Getenv(\"UNKAI_PLANTED\")\n"
		}
	}
	return files
}

// buildPlanted makes this test with the mistakes in it.
func buildPlanted(t *testing.T) (program string) {
	t.Helper()
	root, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	dir := t.TempDir()
	write := func(name, text string) string {
		name = filepath.Join(dir, name)
		if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return name
	}
	overlay := seededGo(t, dir)
	for file, text := range plant(t, root) {
		overlay[filepath.Join(root, file)] = write(strconv.Itoa(len(overlay))+".go", text)
	}
	replace, err := json.Marshal(map[string]map[string]string{"Replace": overlay})
	if err != nil {
		t.Fatal(err)
	}
	program = filepath.Join(dir, "sim.test")
	if out, err := exec.Command("go", "test", "-c", "-vet=off", "-overlay", write("overlay.json", string(replace)), "-o", program, ".").CombinedOutput(); err != nil {
		t.Fatalf("building it: %v\n%s", err, out)
	}
	return program
}

// seededGo are the files with which one seed is one run, so that the same commit finds each mistake
// in the same world; none for a Go that cannot.
func seededGo(t *testing.T, dir string) map[string]string {
	t.Helper()
	var overlay struct{ Replace map[string]string }
	if out, err := exec.Command("go", "run", "./seeded", dir).CombinedOutput(); err != nil {
		t.Logf("one seed is not always one run: %s", out)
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

// firstFailure is the line that says what was found.
func firstFailure(out string) string {
	for line := range strings.Lines(out) {
		if strings.Contains(line, "_test.go:") && !strings.Contains(line, "answered") {
			return strings.TrimSpace(line)
		}
	}
	return "it failed"
}
