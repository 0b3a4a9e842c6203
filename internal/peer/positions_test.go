package peer_test

import (
	"errors"
	"io/fs"
	"net/netip"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/history"
	"unkai/internal/core/kv"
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
	t *testing.T, at *pipeHost, self kv.NodeID, file historyFile, runID uint32, commit uint64,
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
		synctest.Sleep(time.Second) // The next dial shows the evidence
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
		for id := kv.NodeID(2); id < 2+others; id++ {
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
		isMember := func(id kv.NodeID) bool { return id != 2 }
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

// A node keeps the connections with which it has joined its cluster.
func TestConnectionFromBeforeJoinCarriesPositions(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		member := startTracked(t, n.addHost("a"), 1, historyFile{}, 1, 7)
		var tracker positions.Tracker
		var clusterID atomic.Uint64
		joiner := nodeAt(t, n.addHost("b"), 2, func(c *peer.Config, _ *peer.Transport) {
			c.ClusterID = clusterID.Load
			c.Positions = func() *positions.Tracker { return &tracker }
		})
		joiner.SetAddr(1, "a")
		if _, err := callSync(joiner, 1, peer.MsgReplica, "x", time.Second); err != nil ||
			len(tracker.ListLatest()) > 0 {
			t.Fatalf("before the join: %v, with the evidence %v", err, tracker.ListLatest())
		}
		clusterID.Store(7)
		tracker.OnSynced(3)
		if err := tracker.BeginRun(1, 2, 0); err != nil {
			t.Fatal(err)
		}
		if _, err := callSync(joiner, 1, peer.MsgReplica, "x", time.Second); err != nil {
			t.Fatal(err)
		}
		ofMember, ofJoiner := tracker.ListLatest()[1], member.tracker.ListLatest()[2]
		if ofMember.Commit != 7 || ofJoiner.Commit != 3 {
			t.Errorf("the evidence is %+v and %+v", ofMember, ofJoiner)
		}
	})
}

// Evidence that a node cannot trust must survive the connection.
func TestUntrustedEvidenceIsKept(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newPipeNetwork()
		a := startTracked(t, n.addHost("a"), 1, historyFile{}, 1, 0)
		later := history.Position{Incarnation: 1, Number: 1, ID: 9}
		if err := a.tracker.Relay(1, map[kv.NodeID]history.Position{2: later}); err != nil {
			t.Fatal(err)
		}
		var tracker positions.Tracker
		nodeAt(t, n.addHost("b"), 2, func(c *peer.Config, _ *peer.Transport) {
			c.Positions = func() *positions.Tracker { return &tracker }
			c.Admit = func(kv.NodeID, bool, netip.Addr) error { return errors.New("stranger") }
		})
		a.SetAddr(2, "b")
		if _, err := callSync(a, 2, peer.MsgReplica, "x", time.Second); !errors.Is(err, peer.ErrUnreachable) {
			t.Errorf("the call ended with %v", err)
		}
		if tracker.IsOldCopy() {
			t.Error("a stranger has made the node an old copy")
		}
	})
}

// voteDuringSave votes while the tracker saves a new run.
type voteDuringSave struct {
	historyFile
	vote func()
}

func (f *voteDuringSave) Save(b []byte) error {
	go f.vote()
	for range 100 {
		runtime.Gosched()
	}
	return f.historyFile.Save(b)
}

func TestVoteDuringStartIsInTheHistory(t *testing.T) {
	var first, tracker positions.Tracker
	file := &voteDuringSave{}
	reported := make(chan history.Position)
	file.vote = func() {
		tracker.SetVotes(1)
		reported <- tracker.NewLink(2).Position()
	}
	err := errors.Join(first.Load(&file.historyFile, 0, 0), first.BeginRun(1, 1, 0))
	err = errors.Join(err, tracker.Load(file, 0, 0), tracker.BeginRun(1, 2, 0))
	p := <-reported
	if err = errors.Join(err, tracker.NewLink(2).Check([]history.Position{p})); err != nil || tracker.IsOldCopy() {
		t.Errorf("the node lacks the position %+v that it has reported: %v", p, err)
	}
}

// A starting process reports its node's previous run until it begins its own. A message from that time can arrive after
// one on another connection that has the new run.
func TestOvertakenMessageOfStartingProcess(t *testing.T) {
	const bootID = 7
	for name, tc := range map[string]struct {
		sender, votes uint64
		want          error
	}{
		"same process":      {bootID, 0, nil},
		"another process":   {bootID + 1, 0, positions.ErrUnchecked},
		"clone with a vote": {bootID, 1, positions.ErrUnchecked},
	} {
		var earlier, starting, receiver positions.Tracker
		file := new(historyFile)
		err := errors.Join(earlier.Load(file, 0, 0), earlier.BeginRun(1, 1, 0), starting.Load(file, 0, 0))
		err = errors.Join(err, receiver.Load(new(historyFile), 0, 0))
		slow, fast := receiver.NewLink(1), receiver.NewLink(1)
		slow.SetBootID(tc.sender)
		fast.SetBootID(bootID)
		before := starting.NewLink(2).Position()
		before.Votes += tc.votes
		err = errors.Join(err, starting.BeginRun(1, 2, 0))
		after := starting.NewLink(2).Position()
		if err = errors.Join(err, fast.Receive(after)); err != nil {
			t.Fatal(err)
		}
		if err := errors.Join(slow.Receive(before), slow.ReceiveAdvance(0)); !errors.Is(err, tc.want) {
			t.Errorf("%s: got %v, want %v", name, err, tc.want)
		}
		if got := receiver.ListLatest()[1].Run; got != after.Run {
			t.Errorf("%s: the evidence has the run %+v, want %+v", name, got, after.Run)
		}
	}
}
