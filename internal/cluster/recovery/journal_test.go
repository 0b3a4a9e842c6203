package recovery

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"

	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
)

func openTestDir(t *testing.T) *datadir.Directory {
	t.Helper()
	dir, err := datadir.Open(t.TempDir(), "memory", func() (uint64, error) { return 1, nil })
	must(t, err)
	t.Cleanup(func() { _ = dir.Close() })
	return dir
}

// A second installation would replace the topologies that the cluster has decided since the recovery. An
// installation that fails is repeated at the next start.
func TestCommittedRecoveryIsInstalledOnce(t *testing.T) {
	dir, top := openTestDir(t), newTopology(t).Encode()
	j, _, err := OpenJournal(dir)
	must(t, err)
	req := edited(requestOf(1, 1, 2), func(r *disaster.Request) { r.Unchanged = true })
	must(t, j.update(func(s *state) bool {
		*s = state{Request: req, Outcome: &outcome{Request: req, Topology: top, Counter: 9}, Committed: true}
		return true
	}))
	must(t, os.MkdirAll(string(dir.TopologyFile())+"/obstacle", 0o700))
	_, _, err = OpenJournal(dir)
	checkError(t, err, "finish a recovery")
	must(t, os.RemoveAll(string(dir.TopologyFile())))
	must(t, errors.Join(dir.PaxosFile().Save([]byte("old")), dir.IndexesFile().Save([]byte("old"))))
	for start := range 2 {
		j, installed, err := OpenJournal(dir)
		must(t, err)
		if counter, _, err := dir.BallotFile().Load(); counter != 9 || err != nil {
			t.Errorf("start %d: ballots continue above %d: %v", start, counter, err)
		}
		if text, err := dir.TopologyFile().Load(); !bytes.Equal(text, top) {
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
	book, err := dir.OpenAddressBook("", func(kv.NodeID, string) {})
	must(t, err)
	if book.PeerAddr(2) != peerAddress(2) {
		t.Errorf("the address book lacks a survivor: %v", book.All())
	}
	identity, err := os.ReadFile(filepath.Join(filepath.Dir(dir.StorePath()), "node"))
	must(t, err)
	if !bytes.Contains(identity, fmt.Appendf(nil, `"format": %d`, topology.RecoveryLevel)) {
		t.Error("the directory still has a format whose releases would drop the recovery's ID")
	}
}

// A node must not mistake an unreadable journal for an empty one.
func TestUnreadableJournalIsRejected(t *testing.T) {
	must(t, sharedDir.RecoveryFile().Save([]byte("{")))
	_, _, err := OpenJournal(sharedDir)
	checkError(t, err, "read the state of a recovery")
	corruptFile(t, sharedDir.RecoveryFile())
	_, _, err = OpenJournal(sharedDir)
	checkError(t, err, "corrupt")
}

// The journal's state in memory always equals its file, also after concurrent or failed updates.
func TestJournalEqualsItsFile(t *testing.T) {
	n := newNode(t, 1, nil, state{})
	j := n.cfg.Journal
	var wg sync.WaitGroup
	var errs [2]error
	wg.Go(func() { errs[0] = j.SetCondition(disaster.Damaged) })
	wg.Go(func() { errs[1] = j.advance(nil, func(s *state) { s.Fenced = true }) })
	wg.Go(func() { j.IsFenced() })
	wg.Wait()
	must(t, errors.Join(errs[:]...))
	reopened, _, err := OpenJournal(sharedDir)
	must(t, err)
	n.breakJournal()
	checkError(t, j.SetCondition(disaster.Intact), journalError)
	for _, j := range []*Journal{j, reopened} {
		if j.Condition() != disaster.Damaged || !j.IsFenced() {
			t.Errorf("the state is %+v", j.load())
		}
	}
}

// A node ignores --restored only if it has stopped gracefully with that flag, on the same files and address.
func TestRestoredFlagIsLeftOver(t *testing.T) {
	copied := openTestDir(t)
	for run := range 1 << 2 {
		wasSet, hasStopped := run&1 != 0, run&2 != 0
		last := RestoredFlag{Journal: &Journal{file: sharedDir.RecoveryFile()}, Dir: sharedDir, Address: "here"}
		last.IsSet = true
		must(t, last.RecordStop()) // An earlier run
		last.IsSet = wasSet
		must(t, last.RecordStart())
		if hasStopped {
			must(t, last.RecordStop())
		}
		j, _, err := OpenJournal(sharedDir)
		must(t, err)
		for start := range 1 << 3 {
			isSet, hasMoved, isCopy := start&1 != 0, start&2 != 0, start&4 != 0
			flag := RestoredFlag{Journal: j, Dir: sharedDir, Address: "here", IsSet: isSet}
			if hasMoved {
				flag.Address = "there"
			}
			if isCopy {
				flag.Dir = copied
			}
			isUnchanged := wasSet && isSet && !hasMoved && !isCopy
			if flag.IsUnchanged() != isUnchanged || flag.IsLeftOver() != (isUnchanged && hasStopped) {
				t.Errorf("run %02b, start %03b: unchanged is %t, left over is %t",
					run, start, flag.IsUnchanged(), flag.IsLeftOver())
			}
		}
	}
}

// A node writes its journal for --restored only if there is something to record, and never once it is fenced.
func TestRestoredFlagWritesJournalOnlyIfNecessary(t *testing.T) {
	for _, c := range []struct {
		isSet, isFenced bool
		wantErr         string
	}{{true, false, journalError}, {false, false, ""}, {true, true, ""}} {
		n := newNode(t, 1, nil, state{Fenced: c.isFenced})
		n.breakJournal()
		checkError(t, RestoredFlag{Journal: n.cfg.Journal, Dir: sharedDir, IsSet: c.isSet}.RecordStop(), c.wantErr)
	}
}
