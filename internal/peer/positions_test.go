package peer_test

import (
	"errors"
	"io/fs"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai"
	"unkai/internal/peer"
	"unkai/internal/peer/positions"
)

type historyFile struct{ text []byte }

func (f *historyFile) Save(b []byte) error { f.text = b; return nil }

func (f *historyFile) Load() ([]byte, error) {
	if f.text == nil {
		return nil, fs.ErrNotExist
	}
	return f.text, nil
}

// trackedNode is a process whose store has opened with a commit.
type trackedNode struct {
	*peer.Transport
	tracker   *positions.Tracker
	file      *historyFile
	isOldCopy atomic.Bool
}

// startTracked starts a process on a copy of file. Each start needs another runID.
func startTracked(
	t *testing.T, at *pipeHost, self unkai.NodeID, file historyFile, runID uint32, commit uint64,
) *trackedNode {
	n := &trackedNode{tracker: new(positions.Tracker), file: &file}
	err := n.tracker.Load(n.file, 0 /* recovery */, 0 /* votes */)
	n.tracker.Watch(func() { n.isOldCopy.Store(true) })
	if err = errors.Join(err, n.tracker.BeginRun(1, runID, commit)); err != nil {
		t.Fatal(err)
	}
	n.tracker.OnSynced(commit)
	n.Transport = nodeAt(t, at, self, func(c *peer.Config, _ *peer.Transport) {
		c.Positions = func() *positions.Tracker { return n.tracker }
	})
	return n
}

func TestMessagesCarryEveryCommit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startTracked(t, n.addHost("a"), 1, historyFile{}, 1, 0)
		b := startTracked(t, n.addHost("b"), 2, historyFile{}, 2, 0)
		a.SetAddr(2, "b")
		commit := uint64(0)
		for _, size := range []int{1, peer.LargeBodyLen + 1} {
			for _, advance := range []uint64{1, 0, 1, 31, 32, 5000, 2} {
				commit += advance
				a.tracker.OnSynced(commit)
				b.tracker.OnSynced(2 * commit)
				if _, err := callSync(a, 2, peer.MsgReplica, strings.Repeat("x", size), time.Second); err != nil {
					t.Fatal(err)
				}
				ofA, ofB := b.tracker.ListLatest()[1].Commit, a.tracker.ListLatest()[2].Commit
				if ofA != commit || ofB != 2*commit {
					t.Fatalf("at commit %d, the evidence is %d and %d", commit, ofA, ofB)
				}
			}
		}
	})
}

// A call that an old copy has queued during its dial must not reach the other node.
func TestOldCopySendsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startTracked(t, n.addHost("a"), 1, historyFile{}, 1, 0)
		original := startTracked(t, n.addHost("b"), 2, historyFile{}, 2, 0)
		original.tracker.OnSynced(5)
		a.SetAddr(2, "b")
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		old := startTracked(t, n.addHost("c"), 2, *original.file, 3, 4)
		old.tracker.OnSynced(100)
		old.SetAddr(1, "a")
		if _, err := callSync(old, 1, peer.MsgReplica, "x", time.Second); peer.MayHaveExecuted(err) {
			t.Errorf("the old copy's call ended with %v", err)
		}
		if !old.isOldCopy.Load() || original.isOldCopy.Load() {
			t.Error("the wrong process is an old copy")
		}
	})
}

// The original has an open connection when its copy is heard, and reports no new commit on it.
func TestSupersededProcessIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startTracked(t, n.addHost("a"), 1, historyFile{}, 1, 0)
		original := startTracked(t, n.addHost("b"), 2, historyFile{}, 2, 5)
		a.SetAddr(2, "b")
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		copied := startTracked(t, n.addHost("c"), 2, *original.file, 3, 5)
		copied.SetAddr(1, "a")
		if _, err := callSync(copied, 1, peer.MsgReplica, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); err == nil {
			t.Error("the original's response was used")
		}
		time.Sleep(time.Second) // The next dial shows the evidence
		synctest.Wait()
		if !original.isOldCopy.Load() || copied.isOldCopy.Load() {
			t.Error("the wrong process is an old copy")
		}
	})
}

// A node's notes restore the evidence that its file lacks after a crash.
func TestNotesKeepEvidenceAcrossCrash(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startTracked(t, n.addHost("a"), 1, historyFile{}, 1, 0)
		const others = 20
		for id := unkai.NodeID(2); id < 2+others; id++ {
			other := startTracked(t, n.addHost(id.String()), id, historyFile{}, uint32(id), uint64(id))
			other.SetAddr(1, "a")
			if _, err := callSync(other, 1, peer.MsgReplica, "x", time.Second); err != nil {
				t.Fatal(err)
			}
		}
		var notes [][]byte
		for _, note, ok := a.tracker.NextNote(nil); ok; _, note, ok = a.tracker.NextNote(nil) {
			notes = append(notes, note)
		}
		isMember := func(id unkai.NodeID) bool { return id != 2 }
		for recovery, want := range []int{others - 1, 0} {
			var restarted positions.Tracker
			if err := restarted.Load(a.file, recovery, 0); err != nil {
				t.Fatal(err)
			}
			if got := restarted.RestoreNotes(notes, isMember); len(got) != want {
				t.Errorf("after recovery %d, the notes describe %v", recovery, got)
			}
			for id, p := range restarted.ListLatest() {
				if p.Commit != uint64(id) {
					t.Errorf("node %v is at %+v", id, p)
				}
			}
		}
	})
}
