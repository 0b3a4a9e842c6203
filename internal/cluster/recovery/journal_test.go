package recovery

import (
	"bytes"
	"errors"
	"io/fs"
	"testing"

	"unkai/internal/core/disaster"
	"unkai/internal/store/datadir"
)

func openTestDir(t *testing.T) *datadir.Directory {
	t.Helper()
	dir, err := datadir.Open(t.TempDir(), "memory", func() (uint64, error) { return 1, nil })
	must(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// A second installation would replace the topologies that the cluster has decided since the recovery.
func TestCommittedRecoveryIsInstalledOnce(t *testing.T) {
	dir := openTestDir(t)
	j, _, err := OpenJournal(dir)
	must(t, err)
	req := &disaster.Request{Unchanged: true}
	must(t, j.update(func(s *state) bool {
		*s = state{Request: req, Outcome: &outcome{Request: req, Topology: newTopology(t).Encode(), Counter: 9},
			Committed: true}
		return true
	}))
	must(t, errors.Join(dir.PaxosFile().Save([]byte("old")), dir.IndexesFile().Save([]byte("old"))))
	for start := range 2 {
		j, installed, err := OpenJournal(dir)
		must(t, err)
		if counter, err := dir.BallotFile().MinCounter(); counter != 9 || err != nil {
			t.Errorf("start %d: ballots continue above %d: %v", start, counter, err)
		}
		if text, err := dir.TopologyFile().Load(); !bytes.Equal(text, newTopology(t).Encode()) {
			t.Errorf("start %d: the topology is not installed: %v", start, err)
		}
		for _, obsolete := range []datadir.File{dir.PaxosFile(), dir.IndexesFile()} {
			if _, err := obsolete.Load(); !errors.Is(err, fs.ErrNotExist) {
				t.Errorf("start %d: %s remains: %v", start, obsolete, err)
			}
		}
		if s := j.load(); installed != (start == 0) || s.Committed || s.Request != nil || !s.WasUnchanged {
			t.Errorf("start %d: installed is %t, and the state is %+v", start, installed, s)
		}
	}
}

// A node ignores --restored only if it has stopped gracefully with that flag, on the same files and address.
func TestRestoredFlagIsLeftOver(t *testing.T) {
	for bits := range 1 << 5 {
		wasSet, hasStopped, isSet, hasMoved, isCopy := bits&1 != 0, bits&2 != 0, bits&4 != 0, bits&8 != 0, bits&16 != 0
		dir := openTestDir(t)
		j, _, err := OpenJournal(dir)
		must(t, err)
		flag := RestoredFlag{Journal: j, Dir: dir, Address: "here", IsSet: wasSet}
		must(t, flag.RecordStart())
		if hasStopped {
			must(t, flag.RecordStop())
		}
		flag.Journal, _, err = OpenJournal(dir)
		must(t, err)
		flag.IsSet = isSet
		if hasMoved {
			flag.Address = "there"
		}
		if isCopy {
			flag.Dir = openTestDir(t)
		}
		isUnchanged := wasSet && isSet && !hasMoved && !isCopy
		if flag.IsUnchanged() != isUnchanged || flag.IsLeftOver() != (isUnchanged && hasStopped) {
			t.Errorf("case %05b: unchanged is %t, left over is %t", bits, flag.IsUnchanged(), flag.IsLeftOver())
		}
	}
}
