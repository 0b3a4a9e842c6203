package manager_test

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"regexp"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/cluster/manager"
	"unkai/internal/core/kv"
	"unkai/internal/core/paxos"
	"unkai/internal/core/topology"
	"unkai/internal/test/managertest"
)

// message holds the fields of a request or response that the tests inspect.
type message struct {
	Do     string       `json:"do"`
	Epoch  kv.Epoch     `json:"epoch,omitempty"`
	Ballot paxos.Ballot `json:"ballot"`
	Value  []byte       `json:"value,omitempty"`
	Known  version      `json:"known"`
	News   *update      `json:"news"`
	Lacks  *version     `json:"lacks"`
	OK     bool         `json:"ok"`
	Error  string       `json:"error"`
	from   kv.NodeID    // the caller
}

type version struct {
	Epoch kv.Epoch `json:"epoch"`
	Sum   uint64   `json:"sum"`
}

type update struct {
	Steps [][]byte `json:"steps"`
	Whole []byte   `json:"whole"`
}

// recordingCluster is a set of managers that records all messages between them.
type recordingCluster struct {
	t        *testing.T
	all      map[kv.NodeID]*manager.Manager
	files    map[kv.NodeID]*memFile
	cut      map[kv.NodeID]bool
	old      map[kv.NodeID]bool // nodes of a release that does not forward
	mu       sync.Mutex
	messages []message
}

func (c *recordingCluster) connect(from kv.NodeID) manager.CallFunc {
	return func(_ context.Context, to kv.NodeID, req []byte) ([]byte, error) {
		if c.cut[to] || c.cut[from] {
			return nil, errLost
		}
		delivered := req
		if c.old[to] {
			delivered = regexp.MustCompile(`,"pass":\[[^]]*\]`).ReplaceAll(req, nil)
		}
		resp := c.all[to].Serve(from, delivered)
		for _, text := range [][]byte{req, resp} {
			m := message{from: from}
			if err := json.Unmarshal(text, &m); err != nil {
				c.t.Error(err)
			}
			c.mu.Lock()
			c.messages = append(c.messages, m)
			c.mu.Unlock()
		}
		return resp, nil
	}
}

// newTrio starts three nodes. Only node 1 is a manager, so the message order is deterministic.
func newTrio(t *testing.T) *recordingCluster { return newRecordingCluster(t, 3) }

func newRecordingCluster(t *testing.T, n kv.NodeID) *recordingCluster {
	c := &recordingCluster{t: t, all: map[kv.NodeID]*manager.Manager{}, files: map[kv.NodeID]*memFile{}, cut: map[kv.NodeID]bool{}}
	top := topology.New(1, 1024, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	for id := kv.NodeID(2); id <= n; id++ {
		var err error
		if top, err = top.Join(topology.Node{ID: id, Weight: 1}); err != nil {
			t.Fatal(err)
		}
	}
	for id := kv.NodeID(1); id <= n; id++ {
		c.startNode(id, top)
	}
	return c
}

func (c *recordingCluster) startNode(id kv.NodeID, top topology.Topology) {
	c.files[id] = &memFile{}
	m, err := managertest.Open(manager.Config{
		Self: id, TopologyFile: c.files[id], PaxosFile: &memFile{}, Call: c.connect(id), Now: now,
		Log: slog.New(slog.DiscardHandler), OnTopologyChange: func() {}, Timeout: time.Second,
	}, func() (topology.Topology, error) { return top, nil })
	if err != nil {
		c.t.Fatal(err)
	}
	c.all[id] = m
}

func (c *recordingCluster) close() {
	for _, m := range c.all {
		if err := m.Close(); err != nil {
			c.t.Error(err)
		}
	}
}

// commitChange commits a small change and waits for its announcements.
func (c *recordingCluster) commitChange() {
	c.t.Helper()
	if err := c.all[1].Flush(topology.FlushScope{}, 0); err != nil {
		c.t.Fatal(err)
	}
	synctest.Wait()
}

// checkAgreement checks that all nodes have stored the same topology.
func (c *recordingCluster) checkAgreement() {
	c.t.Helper()
	for id, f := range c.files {
		if !bytes.Equal(f.b, c.files[1].b) || c.all[id].Topology().Epoch != c.all[1].Topology().Epoch {
			c.t.Errorf("node %d is at epoch %d and node 1 at %d, or their files differ", id, c.all[id].Topology().Epoch, c.all[1].Topology().Epoch)
		}
	}
}

// drainCounts returns the number of deltas and snapshots sent since the last call.
func (c *recordingCluster) drainCounts() (deltas, snapshots int) {
	for _, m := range c.messages {
		if m.News != nil {
			deltas += len(m.News.Steps)
			if len(m.News.Whole) > 0 {
				snapshots++
			}
		}
	}
	c.messages = nil
	return deltas, snapshots
}

func TestLaggingNodeFetchesMissedChanges(t *testing.T) {
	for _, c := range []struct{ missed, deltas, snapshots int }{{1, 1, 0}, {3, 3, 0}, {40, 0, 1}} {
		synctest.Test(t, func(t *testing.T) {
			n := newTrio(t)
			defer n.close()
			n.cut[3] = true
			for range c.missed {
				n.commitChange()
			}
			n.cut[3] = false
			n.drainCounts()
			if err := n.all[3].FetchTopology(t.Context(), 2); err != nil { // node 2 is not the proposer
				t.Fatal(err)
			}
			if deltas, snapshots := n.drainCounts(); deltas != c.deltas || snapshots != c.snapshots {
				t.Errorf("missed %d: got %d deltas and %d snapshots", c.missed, deltas, snapshots)
			}
			n.checkAgreement()
			if err := n.all[3].FetchTopology(t.Context(), 2); err != nil {
				t.Fatal(err)
			}
			if deltas, snapshots := n.drainCounts(); deltas+snapshots > 0 {
				t.Errorf("got %d deltas and %d snapshots, want none", deltas, snapshots)
			}
		})
	}
}

func TestAnnouncementIncludesMissedChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTrio(t)
		defer n.close()
		n.cut[3] = true
		n.commitChange()
		n.commitChange()
		n.cut[3] = false
		n.drainCounts()
		n.commitChange()
		if deltas, snapshots := n.drainCounts(); deltas != 2+3 || snapshots > 0 { // one for each other node, then the three that node 3 lacks
			t.Errorf("got %d deltas and %d snapshots", deltas, snapshots)
		}
		n.checkAgreement()
	})
}

func TestFetchFromLaggingNodeChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTrio(t)
		defer n.close()
		n.cut[3] = true
		n.commitChange()
		n.cut[3] = false
		n.drainCounts()
		if err := n.all[2].FetchTopology(t.Context(), 3); err != nil {
			t.Fatal(err)
		}
		if deltas, snapshots := n.drainCounts(); deltas+snapshots > 0 || n.all[2].Topology().Epoch != n.all[1].Topology().Epoch {
			t.Errorf("%d deltas, %d snapshots, epoch %d", deltas, snapshots, n.all[2].Topology().Epoch)
		}
	})
}

// A delta applies only to its exact base. A node with a different topology of the same epoch
// receives a snapshot.
func TestDivergedNodeReceivesSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTrio(t)
		defer n.close()
		other := *n.all[3].Topology()
		if err := n.all[3].Close(); err != nil {
			t.Fatal(err)
		}
		other.N, other.R, other.W = 5, 3, 3
		n.startNode(3, other)
		n.commitChange()
		if deltas, snapshots := n.drainCounts(); deltas != 2 || snapshots != 1 {
			t.Errorf("got %d deltas and %d snapshots", deltas, snapshots)
		}
		n.checkAgreement()
	})
}

// A manager votes only on the successor of its own topology, and accepts only deltas that apply to
// it.
func TestVoteRequiresMatchingBase(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newTrio(t)
		defer n.close()
		base := n.all[1].Topology()
		flushed := base.Flush()
		if err := flushed.Seal(); err != nil {
			t.Fatal(err)
		}
		foreign := *base
		foreign.N, foreign.R, foreign.W = 5, 3, 3
		if err := foreign.Seal(); err != nil {
			t.Fatal(err)
		}
		after := foreign.Flush()
		if err := after.Seal(); err != nil {
			t.Fatal(err)
		}
		right, wrong := version{base.Epoch, base.Digest()}, version{base.Epoch, foreign.Digest()}
		for name, req := range map[string]message{
			"a prepare on another topology": {Do: "prepare", Known: wrong},
			"an accept on another topology": {Do: "accept", Known: wrong, Value: after.EncodeDelta(&foreign)},
			"a change of another topology":  {Do: "accept", Known: right, Value: after.EncodeDelta(&foreign)},
		} {
			req.Epoch, req.Ballot = base.Epoch+1, paxos.Ballot{Counter: 1, Node: 2}
			resp := n.sendRequest(req)
			if resp.OK || resp.Lacks == nil || resp.Lacks.Epoch != base.Epoch || n.all[1].HasPendingProposal() {
				t.Errorf("%s: %+v", name, resp)
			}
		}
		req := message{Do: "accept", Epoch: base.Epoch + 1, Ballot: paxos.Ballot{Counter: 1, Node: 2}, Known: right, Value: flushed.EncodeDelta(base)}
		corrupt := req
		corrupt.Value = append([]byte(nil), req.Value...)
		corrupt.Value[len(corrupt.Value)-1] ^= 1
		if resp := n.sendRequest(corrupt); resp.OK || n.all[1].HasPendingProposal() {
			t.Errorf("corrupt delta: %+v", resp)
		}
		if resp := n.sendRequest(req); !resp.OK || !n.all[1].HasPendingProposal() {
			t.Errorf("valid delta: %+v", resp)
		}
	})
}

func (c *recordingCluster) sendRequest(req message) (resp message) {
	c.t.Helper()
	text, err := json.Marshal(req)
	if err == nil {
		err = json.Unmarshal(c.all[1].Serve(2, text), &resp)
	}
	if err != nil {
		c.t.Fatal(err)
	}
	return resp
}
