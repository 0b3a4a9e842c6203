package recovery

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"unkai/internal/api"
	"unkai/internal/core/disaster"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/store/datadir"
	"unkai/internal/test/peertest"
)

const (
	clusterID  = 7
	numBuckets = 16
)

var errInjected = errors.New("input/output error")

// sharedDir is the data directory of every testNode, because a new directory is slow to create. Tests that use
// it must not run in parallel.
var sharedDir *datadir.Directory

func TestMain(m *testing.M) {
	path, err := os.MkdirTemp("", "recovery")
	if err != nil {
		panic(err)
	}
	defer func() { _ = os.RemoveAll(path) }()
	if sharedDir, err = datadir.Open(path, "memory", func() (uint64, error) { return 1, nil }); err != nil {
		panic(err)
	}
	defer func() { _ = sharedDir.Close() }()
	m.Run()
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// runInBubble runs a subtest with a fake clock.
func runInBubble(t *testing.T, name string, f func(*testing.T)) {
	t.Run(name, func(t *testing.T) { synctest.Test(t, f) })
}

// checkError fails unless err contains the text want, or is nil if want is empty.
func checkError(t *testing.T, err error, want string) {
	t.Helper()
	if (err == nil) != (want == "") || !strings.Contains(fmt.Sprint(err), want) {
		t.Fatalf("got the error %v, want %q", err, want)
	}
}

// corruptFile gives a file a wrong checksum until the test ends.
func corruptFile(t *testing.T, f datadir.File) {
	must(t, os.WriteFile(string(f), []byte("corrupt"), 0o600))
	t.Cleanup(func() { must(t, f.Remove()) })
}

// newTopology returns a cluster of the nodes 1 to 3, each of which stores all buckets. Keys that start with "e:"
// are always-writable, and keys that start with "g:" are stored in groups.
func newTopology(t *testing.T, edits ...func(*topology.Topology)) *topology.Topology {
	t.Helper()
	top := topology.New(clusterID, numBuckets, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top, err := top.Bootstrap(topology.Node{ID: 2, Weight: 1}, topology.Node{ID: 3, Weight: 1})
	must(t, err)
	top = top.ElectManagers()
	top.Namespaces = []topology.Namespace{
		{Prefix: []byte("e:"), R: 1, W: 1},
		{Prefix: []byte("g:"), R: 2, W: 2, HashTags: true},
	}
	for _, edit := range edits {
		edit(&top)
	}
	must(t, top.Seal())
	return &top
}

// afterRestore edits a topology so that it follows recovery 2, which awaits the snapshot of node 3.
func afterRestore(top *topology.Topology) {
	top.Epoch += 10
	top.Recovery = topology.Recovery{ID: 21, Number: 2, Fenced: []uint64{clusterID}, Awaited: []kv.Seat{3}}
}

func peerAddress(id kv.NodeID) string { return fmt.Sprint("address", int(id)) }

// requestOf returns a request whose ID is 10*number+1.
func requestOf(number int, survivors ...kv.NodeID) *disaster.Request {
	req := &disaster.Request{Number: number, ID: uint64(10*number + 1), Buckets: numBuckets}
	req.Survivors = map[kv.NodeID]string{}
	for _, id := range survivors {
		req.Survivors[id] = peerAddress(id)
	}
	return req
}

// edited returns a changed copy of a value.
func edited[T any](v *T, edit func(*T)) *T {
	c := *v
	edit(&c)
	return &c
}

// testMembers is a node's view of its cluster.
type testMembers struct {
	top           *topology.Topology
	book          map[kv.NodeID]datadir.Address
	faults        api.ClusterFaults
	isQuarantined bool
	unheard       kv.NodeID // The node from which this process has not heard
}

func (m *testMembers) StoreFaults() api.ClusterFaults           { return m.faults }
func (m *testMembers) KnownTopology() *topology.Topology        { return m.top }
func (m *testMembers) Addresses() map[kv.NodeID]datadir.Address { return maps.Clone(m.book) }
func (m *testMembers) ListNewSeeds() []string                   { return nil }
func (m *testMembers) IsQuarantined() bool                      { return m.isQuarantined }
func (m *testMembers) HasHeardFrom(id kv.NodeID) bool           { return id != m.unheard }

// testNetwork adds handlers and addresses to a peertest.Network.
type testNetwork struct {
	*peertest.Network
	handlers      map[peer.Kind]peer.Handler
	listeners     map[string]fetchedReport // The result of Discover for each address
	isPartitioned atomic.Bool              // No other node is reachable
	failingCalls  atomic.Int64             // So many of the next calls fail

	mu        sync.Mutex
	dialed    []string             // The arguments of Discover
	addresses map[kv.NodeID]string // The arguments of SetAddr
}

func newTestNetwork() *testNetwork {
	return &testNetwork{
		Network:   peertest.New(peertest.Node{}),
		handlers:  map[peer.Kind]peer.Handler{},
		listeners: map[string]fetchedReport{},
		addresses: map[kv.NodeID]string{},
	}
}

func (n *testNetwork) Handle(kind peer.Kind, h peer.Handler) { n.handlers[kind] = h }

func (n *testNetwork) IsAlive(id kv.NodeID) bool {
	return !n.isPartitioned.Load() && n.Network.IsAlive(id)
}

func (n *testNetwork) Call(to kv.NodeID, c *peer.Call) {
	if n.isPartitioned.Load() || n.failingCalls.Add(-1) >= 0 {
		to = 0
	}
	n.Network.Call(to, c)
}

func (n *testNetwork) SetAddr(id kv.NodeID, addr string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.addresses[id] = addr
}

func (n *testNetwork) Discover(_ context.Context, addr string) (kv.NodeID, error) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.dialed = append(n.dialed, addr)
	if r, ok := n.listeners[addr]; ok && !n.isPartitioned.Load() {
		return r.id, r.err
	}
	return 0, peer.ErrUnreachable
}

// takeDialed returns the sorted addresses that were dialed since its last call.
func (n *testNetwork) takeDialed() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	dialed := slices.Sorted(slices.Values(n.dialed))
	n.dialed = nil
	return strings.Join(dialed, ",")
}

// testNode is a Participant whose peers follow a script.
type testNode struct {
	*Participant
	t       *testing.T
	ctx     context.Context // Ends when the node is interrupted
	members *testMembers
	network *testNetwork
	peers   map[kv.NodeID]*testPeer
	status  StoreStatus
	space   atomic.Pointer[Space]

	mu     sync.Mutex
	phases []string
	causes []error
}

// newNode starts a node with the given state in its journal. top may be nil.
func newNode(t *testing.T, self kv.NodeID, top *topology.Topology, s state) *testNode {
	ctx, cancel := context.WithCancel(t.Context())
	n := &testNode{t: t, ctx: ctx, network: newTestNetwork(), peers: map[kv.NodeID]*testPeer{}}
	n.members = &testMembers{top: top, book: map[kv.NodeID]datadir.Address{}}
	for id := kv.NodeID(1); id <= 3; id++ {
		n.members.book[id] = datadir.Address{Peer: peerAddress(id)}
	}
	n.Participant = New(Config{
		Self:    self,
		Dir:     sharedDir,
		Journal: &Journal{file: sharedDir.RecoveryFile(), state: s},
		Members: n.members,
		Network: n.network,
		RPC:     rpc.NewEndpoint(self, n.network),
		Address: func() string { return peerAddress(self) },
		MeasureSpace: func() *Space {
			if space := n.space.Load(); space != nil {
				return new(*space)
			}
			return nil
		},
		StoreStatus: func() StoreStatus { return n.status },
		Interrupt: func(err error) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.causes = append(n.causes, err)
			cancel()
		},
		OnPhase: func(phase string) {
			n.mu.Lock()
			defer n.mu.Unlock()
			n.phases = append(n.phases, phase)
		},
		NewID: func() uint64 { return 1000 },
		Now:   func() int64 { return 5 },
		Log:   slog.New(slog.DiscardHandler),
	})
	t.Cleanup(n.cfg.RPC.Close)
	return n
}

// restart applies the changes of the configuration and the journal.
func (n *testNode) restart() { n.Participant = New(n.cfg) }

// restartRestored restarts the node with --restored.
func (n *testNode) restartRestored() {
	n.cfg.Restored = true
	n.restart()
}

// saveTopology writes the node's topology to its directory, from which surveys and inventories read it.
func (n *testNode) saveTopology() *testNode {
	file := sharedDir.TopologyFile()
	n.t.Cleanup(func() { must(n.t, file.Remove()) }) // Later tests use the same directory
	if n.members.top == nil {
		must(n.t, file.Remove())
	} else if saved, _ := file.Load(); !bytes.Equal(saved, n.members.top.Encode()) {
		must(n.t, file.Save(n.members.top.Encode()))
	}
	return n
}

// breakJournal makes all further writes to the journal fail.
func (n *testNode) breakJournal() { n.cfg.Journal.file += ".missing/file" }

// journalError is a part of the error that breakJournal causes.
const journalError = "record the state of a recovery"

func (n *testNode) journal() state { return n.cfg.Journal.load() }

// The results of testNode.interruptions.
const (
	restarts         = "restart"
	restartsRestored = "restart with --restored"
	isFenced         = "fenced"
	fails            = "failure"
)

// interruptions describes the calls of Config.Interrupt.
func (n *testNode) interruptions() string {
	n.mu.Lock()
	defer n.mu.Unlock()
	var out []string
	for _, err := range n.causes {
		switch {
		case errors.Is(err, ErrRestartRestored):
			out = append(out, restartsRestored)
		case errors.Is(err, ErrRestart):
			out = append(out, restarts)
		case errors.Is(err, ErrFenced):
			out = append(out, isFenced)
		default:
			out = append(out, fails)
		}
	}
	return strings.Join(out, ", ")
}

// checkPhase fails unless a phase since its last call has contained each text.
func (n *testNode) checkPhase(texts ...string) {
	n.t.Helper()
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, text := range texts {
		if !slices.ContainsFunc(n.phases, func(phase string) bool { return strings.Contains(phase, text) }) {
			n.t.Errorf("no phase contains %q: %q", text, slices.Compact(slices.Clone(n.phases)))
		}
	}
	n.phases = nil
}

func (n *testNode) operator() *Operator {
	return &Operator{
		Participant: n.Participant,
		ResolveNode: func(_ *topology.Topology, name string) (kv.NodeID, error) {
			return kv.ParseNodeID("000000000000000" + name)
		},
	}
}

// testPeer is another node. It serves surveys and records, and the methods that a test adds.
type testPeer struct {
	*rpc.Endpoint
	link    *peertest.Node
	records *RecordServer
	report  *report // Nil makes the node reject surveys
}

// addPeers connects healthy nodes that have this node's topology.
func (n *testNode) addPeers(ids ...kv.NodeID) *testNode {
	for _, id := range ids {
		network := newTestNetwork()
		p := &testPeer{
			Endpoint: rpc.NewEndpoint(id, network),
			link:     &peertest.Node{Serve: func(r *peer.Request) { network.handlers[r.Kind].Serve(r) }},
			records:  newRecordServer(id, network),
			report:   &report{Preview: disaster.Inventory{Node: id}, Address: peerAddress(id), CanCancel: true},
		}
		n.t.Cleanup(p.Close)
		n.t.Cleanup(p.records.Close)
		if top := n.members.top; top != nil {
			p.report.Preview.Topology = top.Encode()
		}
		surveyMethod.Handle(p.Endpoint, func(kv.NodeID, string) (*report, error) {
			if p.report == nil {
				return nil, errors.New("unknown request")
			}
			return p.report, nil
		})
		n.peers[id], n.network.Nodes[id] = p, p.link
		n.network.listeners[peerAddress(id)] = fetchedReport{id: id}
	}
	return n
}
