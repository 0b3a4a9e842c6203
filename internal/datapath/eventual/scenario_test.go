package eventual

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/register"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const (
	ms    = time.Millisecond
	never = 1000 * time.Hour
)

// A behavior describes how one node appears and responds to another. The zero value is healthy, and responds at once.
type behavior struct {
	state nodestate.State
	delay time.Duration // Of the response
	// status, unless it is Pending, is the response to each request, which the node then does not execute.
	status replica.Status
	err    error
	// only limits status and delay to "fetch" or "merge" requests.
	only  string
	times int // Unless it is 0, it limits them to the first requests
}

var (
	healthy = behavior{}
	down    = behavior{state: nodestate.Down}
	failed  = behavior{status: replica.Failed, err: errInjected}
	stalled = failed.after(never)
)

func (b behavior) after(delay time.Duration) behavior {
	b.delay = delay
	return b
}

func (b behavior) on(kind string) behavior {
	b.only = kind
	return b
}

func (b behavior) isLive() bool   { return b.state != nodestate.Down }
func (b behavior) succeeds() bool { return b.isLive() && b.status == replica.Pending }

// combinations returns each list that has one element of each of the choices.
func combinations(choices ...[]behavior) [][]behavior {
	lists := [][]behavior{nil}
	for _, options := range choices {
		var longer [][]behavior
		for _, list := range lists {
			for _, b := range options {
				longer = append(longer, append(slices.Clone(list), b))
			}
		}
		lists = longer
	}
	return lists
}

// A message is a request that a scenario's coordinator has sent.
type message struct {
	to        int    // The position of the node
	kind      string // "fetch" or "merge"
	reason    causal.MergeReason
	isRelaxed bool
}

// A scenario is a cluster from the point of view of one coordinator and one key. It identifies the nodes by their
// positions: 0 to 2 are the key's replicas, and the fallback nodes follow in their order.
type scenario struct {
	*cluster
	t      *testing.T
	key    string
	bucket kv.Bucket
	at     []*node // By position
	self   *node
	view   atomic.Pointer[nodestate.View]
	serial int

	mu        sync.Mutex
	behaviors []behavior // By position
	sent      []message
}

// runScenario runs a test in a synctest bubble. The first replica coordinates, and all nodes are healthy.
func runScenario(t *testing.T, size, r, w int, test func(*testing.T, *scenario)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &scenario{cluster: newCluster(t, size, r, w), t: t, key: "key"}
		s.bucket = s.top.Space().Bucket(s.hash())
		fallbacks := s.top.Fallbacks(s.bucket, size, func(kv.NodeID) bool { return true })
		for _, id := range slices.Concat(s.route().Members, fallbacks) {
			s.at = append(s.at, s.nodes[id-1])
		}
		s.play(0)
		test(t, s)
	})
}

func (s *scenario) hash() uint64           { return s.top.Space().Hash([]byte(s.key)) }
func (s *scenario) route() *topology.Route { return s.top.Route(s.bucket) }
func (s *scenario) keys() [][]byte         { return [][]byte{[]byte(s.key)} }

// nextKey switches to an unused key of the same bucket.
func (s *scenario) nextKey() {
	for isFound := false; !isFound; isFound = s.top.Space().Bucket(s.hash()) == s.bucket {
		s.serial++
		s.key = fmt.Sprint("key", s.serial)
	}
}

// play makes the node at a position the coordinator. others describes the remaining nodes in order, and may omit
// healthy ones at the end.
func (s *scenario) play(position int, others ...behavior) {
	all := make([]behavior, len(s.at)-1)
	copy(all, others)
	s.mu.Lock()
	s.behaviors, s.sent = slices.Insert(all, position, healthy), nil
	s.mu.Unlock()
	s.setState(position, nodestate.Healthy)
	s.self = s.at[position]
	s.self.cfg.Peers = s.view.Load
	s.self.cfg.Remote = func(to kv.NodeID) Peer {
		return scriptedPeer{s, slices.IndexFunc(s.at, func(n *node) bool { return n.id == to })}
	}
}

func (s *scenario) setState(position int, state nodestate.State) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.behaviors[position].state = state
	list := make([]nodestate.Peer, len(s.at))
	for i, n := range s.at {
		list[n.id-1] = nodestate.Peer{ID: n.id, State: s.behaviors[i].state}
	}
	s.view.Store(nodestate.New(nil, list))
}

// countSent returns the number of requests of a kind since the last call of play.
func (s *scenario) countSent(kind string, positions ...int) (n int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, m := range s.sent {
		if m.kind == kind && slices.Contains(positions, m.to) {
			n++
		}
	}
	return n
}

type scriptedPeer struct {
	*scenario
	position int
}

func (p scriptedPeer) Fetch(c *replica.Call) bool {
	return p.respond(c, "fetch", (*replica.Local).Fetch)
}
func (p scriptedPeer) Merge(c *replica.Call) bool {
	return p.respond(c, "merge", (*replica.Local).Merge)
}

func (p scriptedPeer) respond(c *replica.Call, kind string, execute func(*replica.Local, *replica.Call) bool) bool {
	p.mu.Lock()
	b := p.behaviors[p.position]
	p.sent = append(p.sent, message{p.position, kind, c.Causal.Reason, c.Causal.Relaxed})
	p.mu.Unlock()
	if !b.isLive() || p.at[p.position] == p.self {
		p.t.Errorf("the coordinator has sent a %s to itself or to a node that is down", kind)
	}
	if (b.only != "" && b.only != kind) || (b.times > 0 && p.countSent(kind, p.position) > b.times) {
		b = healthy
	}
	if b.status == replica.Pending {
		n := p.at[p.position]
		execute((&replica.Server{Replica: n.cfg.Local, Hints: n.Hints}).ReplicaOrHints(c.Bucket), c)
	} else {
		c.Status, c.Err = b.status, b.err
	}
	if b.delay == 0 {
		return true
	}
	time.AfterFunc(b.delay, func() { c.Done.OnCallDone(c) })
	return false
}

// trust lets the coordinator skip its fetches, as repair does.
func (s *scenario) trust() { s.self.OnBucketEqual(s.bucket, s.route().Epoch, s.self.Timestamp(), true) }

// run runs an operation on the scenario's key, and returns its result and duration.
func (s *scenario) run(op kv.Op) (kv.Result, time.Duration) {
	op.Key = []byte(s.key)
	b, start := kv.Batch{Ops: []kv.Op{op}}, time.Now()
	s.self.Do(&b)
	return b.Results[0], time.Since(start)
}

func (s *scenario) mustRun(op kv.Op) kv.Result {
	s.t.Helper()
	res, _ := s.run(op)
	if res.Status != kv.OK {
		s.t.Fatalf("%v: got %+v", op.Kind, res)
	}
	return res
}

func setOp(value string) kv.Op { return kv.Op{Kind: kv.Set, Value: []byte(value)} }

// storeAt returns the replica or the hint store that has the key at a position.
func (s *scenario) storeAt(position int) *replica.Local {
	n := s.at[position]
	return (&replica.Server{Replica: n.cfg.Local, Hints: n.Hints}).ReplicaOrHints(s.bucket)
}

// newRecord returns a write of the node at a position that has seen no other.
func (s *scenario) newRecord(position int, value string) causal.Record {
	s.serial++
	member, _ := s.top.Node(s.at[position].id)
	counter := register.ClockCounter(now()) + uint64(2*s.serial)
	env := causal.Env{MaxValueLen: MaxValue, Epoch: s.route().Epoch, Dot: kv.MakeBallot(counter, member.Seat)}
	out, _ := env.Apply(causal.Record{}, &kv.Op{Kind: kv.Set, Value: []byte(value), Kept: true}, nil)
	return out.Record
}

// plant stores one new write at the given positions and nowhere else. It returns the write's dot.
func (s *scenario) plant(value string, positions ...int) causal.Dot {
	s.t.Helper()
	record := s.newRecord(positions[0], value)
	for _, position := range positions {
		s.mergeInto(s.storeAt(position), record)
	}
	return record.MaxDot()
}

func (s *scenario) mergeInto(to *replica.Local, record causal.Record) {
	s.t.Helper()
	args := replica.CausalArgs{Reason: causal.MergeRepair, Watermark: to.Watermark(s.bucket)}
	args.Record, _ = store.EncodeCausal(&record, nil)
	call := replica.Call{Epoch: s.route().Epoch, Bucket: s.bucket, Hash: s.hash(), Key: []byte(s.key), Causal: &args}
	if to.Merge(&call); call.Status != replica.OK {
		s.t.Fatalf("merge: status %d, %v", call.Status, call.Err)
	}
}

func (s *scenario) recordIn(from *replica.Local) causal.Record {
	s.t.Helper()
	f, _, err := from.Get(s.bucket, s.hash(), []byte(s.key), nil)
	record, decodeErr := store.DecodeCausal(&f.Record)
	if err := cmp.Or(err, decodeErr); err != nil {
		s.t.Fatal(err)
	}
	return record
}

// valuesAt returns the siblings that the node at a position stores.
func (s *scenario) valuesAt(position int) string {
	s.t.Helper()
	record := s.recordIn(s.storeAt(position))
	return joinValues(record.Siblings(nil, causal.Flush{}))
}

// valuesOf returns the siblings that a read has found.
func valuesOf(res kv.Result) string {
	if res.Status != kv.OK {
		return ""
	}
	return joinValues(append([]kv.Item{res.Item}, res.Siblings...))
}

// joinValues sorts values, and separates them by commas.
func joinValues(items []kv.Item) string {
	var values []string
	for _, it := range items {
		values = append(values, cmp.Or(string(it.Value), "(empty)"))
	}
	slices.Sort(values)
	return strings.Join(values, ",")
}

// withSettings returns the next topology, in which the key's namespace has changed.
func (s *scenario) withSettings(update topology.NamespaceUpdate) *topology.Topology {
	return seal(s.top.UpdateNamespace([]byte("k"), update, now()))
}

// withHome returns the next topology, in which the node at a position is the only one in the key's home zone.
func (s *scenario) withHome(position int) *topology.Topology {
	s.top.Nodes[s.at[position].id-1].Zone = "home"
	return s.withSettings(topology.NamespaceUpdate{Home: new("home")})
}

// install gives all nodes a topology, and ends the transition that it may start.
func (s *scenario) install(top *topology.Topology) {
	s.top = top
	for _, n := range s.nodes {
		n.order.current.Store(newCoordinatorOrder(&top.View))
	}
}

// withReplicaSet returns the next topology, in which the bucket has the nodes at the given positions.
func (s *scenario) withReplicaSet(current, joining, leaving []int) *topology.Topology {
	seats := func(positions []int) (out []kv.Seat) {
		for _, position := range positions {
			n, _ := s.top.Node(s.at[position].id)
			out = append(out, n.Seat)
		}
		return out
	}
	next := s.top.ConfirmDeletes(nil) // It changes nothing but the epoch
	next.ReplicaSets = slices.Clone(next.ReplicaSets)
	next.ReplicaSets[s.bucket] = topology.ReplicaSet{
		Epoch: next.Epoch, Replicas: seats(current), Joining: seats(joining), Leaving: seats(leaving),
	}
	return seal(next, nil)
}

// startMigration makes the first fallback node join the bucket, in place of the last replica.
func (s *scenario) startMigration() { s.install(s.withReplicaSet([]int{0, 1, 2}, []int{0, 1, 3}, nil)) }
