package round_test

import (
	"fmt"
	"iter"
	"strconv"
	"strings"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/round"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

// scenario is what stays the same during one search.
type scenario struct {
	*cluster
	beliefs beliefs
	// maxTries is the number of failures after which the driver aborts a round.
	maxTries int
	// hasReserve lets full replicas accept requests that may use their reserved space.
	hasReserve bool
	// learnsAtOnce excludes the deviations in which only some nodes adopt a topology.
	learnsAtOnce bool
	// hasOnlyDelays excludes lost and refused messages. Every round must then resolve its attempts.
	hasOnlyDelays bool
	// healed is the scenario for the final reads.
	healed *scenario
}

// shape describes a cluster and the changes of its topology.
type shape struct {
	// replicas is N, attached the number of nodes that store data at first, and size the number of all nodes. A
	// migration attaches the others.
	replicas, attached, size int
	// changes has a letter for each change: f flushes the key, p flushes another prefix, and m is a migration.
	// jsr are the three epochs of that migration.
	changes string
	// readsOne selects R=1 and W=N instead of majorities.
	readsOne bool
	isCache  bool
	// minReplicas, if not 0, is the W of the key's namespace.
	minReplicas int
}

type change byte

const (
	flushAll    change = 'f'
	flushOther  change = 'p'
	startJoin   change = 'j'
	switchReads change = 's'
	releaseOld  change = 'r'
)

// cluster is a shape with its real topologies.
type cluster struct {
	shape
	key        []byte
	topologies []epoch
}

// epoch is one topology. Its tables hold the results of the real rules for each set of nodes.
type epoch struct {
	change change // What has led to it
	views  [maxNodes]round.View

	isFenced, isCopied, canRelease [1 << maxNodes]bool
}

func nodeIDs(from, to int) (ids []kv.NodeID) {
	for i := from; i < to; i++ {
		ids = append(ids, kv.NodeID(i+1))
	}
	return ids
}

func newCluster(s shape) *cluster {
	tops := []*topology.Topology{s.firstTopology()}
	changes := strings.ReplaceAll(s.changes, "m", "jsr")
	for _, c := range changes {
		tops = append(tops, s.applyChange(tops[len(tops)-1], change(c)))
	}
	c := &cluster{shape: s, key: pickKey(tops)}
	for i, top := range tops {
		e := c.describeEpoch(top)
		e.change = change((" " + changes)[i])
		c.topologies = append(c.topologies, e)
	}
	return c
}

func (s shape) firstTopology() *topology.Topology {
	read, write := s.replicas/2+1, s.replicas/2+1
	if s.readsOne {
		read, write = 1, s.replicas
	}
	next := *topologytest.New(topologytest.Shape{
		N: s.replicas, R: read, W: write, Nodes: s.size, Attached: max(s.attached, 1),
	})
	if s.isCache || s.minReplicas > 0 {
		settings := topology.NamespaceSettings{Evict: s.isCache, MaxBytes: 1 << 30}
		next.Namespaces = []topology.Namespace{{Prefix: []byte("k"), R: read, W: max(write, s.minReplicas), NamespaceSettings: settings}}
	}
	return topologytest.Seal(next, nil)
}

func (s shape) applyChange(top *topology.Topology, c change) *topology.Topology {
	switch c {
	case flushAll:
		return topologytest.Seal(top.Flush(), nil)
	case flushOther:
		return topologytest.Seal(top.FlushKeys(topology.FlushScope{Prefix: []byte("other")}, 0))
	case startJoin:
		return topologytest.Seal(top.Attach(nodeIDs(s.attached, s.size)...))
	case switchReads:
		return topologytest.SwitchBuckets(top)
	}
	return topologytest.ReleaseBuckets(top)
}

// pickKey returns a key that takes part in the migration, if there is one. If any key leaves the first node, it is
// one of those.
func pickKey(tops []*topology.Topology) []byte {
	first, last := tops[0], tops[len(tops)-1]
	best := []byte("k")
	for i := range 200 {
		key := []byte("k" + strconv.Itoa(i))
		before := first.LocateKey(key, new(kv.Placement))
		after := last.LocateKey(key, new(kv.Placement))
		var view round.View
		view.Load(&last.View, after, key, 1)
		if after.Route.ChangedEpoch != before.Route.ChangedEpoch {
			best = key
		}
		if view.Self < 0 {
			return key
		}
	}
	return best
}

func (c *cluster) describeEpoch(top *topology.Topology) (e epoch) {
	place := top.LocateKey(c.key, new(kv.Placement))
	for i, id := range nodeIDs(0, c.size) {
		e.views[i].Load(&top.View, place, c.key, id)
	}
	for nodes := range quorum.FirstN(c.size) + 1 {
		var seats []kv.Seat
		for i, n := range top.Nodes {
			if nodes.Has(i) {
				seats = append(seats, n.Seat)
			}
		}
		e.isFenced[nodes] = top.IsFenced(seats)
		e.isCopied[nodes] = top.IsCopied(place.Bucket, seats)
		e.canRelease[nodes] = top.CanRelease(place.Bucket, seats)
	}
	return e
}

// pastWrite is a write that has ended before the clients start. Its accept has reached only some nodes, and its
// coordinator has given up unless they are a quorum.
type pastWrite struct {
	kind    opKind
	node    int
	reached quorum.Mask
}

func (p pastWrite) String() string {
	return fmt.Sprintf("%c at %d reaching %b", p.kind, p.node, p.reached)
}

// runPastWrite runs a write with the real round.
func (w *world) runPastWrite(p pastWrite) {
	a := &w.actors[0]
	a.client = client{node: p.node, script: [maxScript]opKind{p.kind}}
	w.startOperation(0)
	for i := w.nextMessage(); i >= 0; i = w.nextMessage() {
		m := &w.messages[i]
		isAccept := !m.isRead() && m.action != round.Prepare
		isRetry := m.actor != noActor && a.round.Tries() > 0
		if isRetry || (isAccept && !p.reached.Has(m.to)) {
			w.take(step{refuse, i})
		} else {
			w.take(step{deliver, i})
		}
		if a.isBusy && a.round.Action() == round.BackOff {
			a.round.Abort()
			w.runRound(0)
		}
	}
}

// generateStarts returns the start states of a cluster, as the writes that lead to them. With depth 0, the key is
// absent or is on all replicas. Depth 1 adds a write by another node that reached any set of replicas. Depth 2 adds
// such a delete after a first write that reached any set too.
func generateStarts(replicas, depth int) [][]pastWrite {
	all := quorum.FirstN(replicas)
	first := pastWrite{opAppend, 0, all}
	starts := [][]pastWrite{nil, {first}}
	if depth == 0 {
		return starts
	}
	last := replicas - 1
	for reached := quorum.Mask(1); reached <= all; reached++ {
		if reached != all {
			starts = append(starts, []pastWrite{{opSet, last, reached}})
		}
		for _, kind := range []opKind{opSet, opDelete, opAppend} {
			starts = append(starts, []pastWrite{first, {kind, last, reached}})
		}
		for partly := quorum.Mask(1); depth > 1 && partly < all; partly++ {
			starts = append(starts, []pastWrite{{opAppend, 0, partly}, {opDelete, last, reached}})
		}
	}
	return starts
}

// generateScripts yields every list of scripts over an alphabet that has the given lengths.
func generateScripts(alphabet string, lengths ...int) iter.Seq[[]string] {
	total, count := 0, 1
	for _, n := range lengths {
		total += n
	}
	for range total {
		count *= len(alphabet)
	}
	return func(yield func([]string) bool) {
		for number := range count {
			letters := make([]byte, total)
			for i, rest := 0, number; i < total; i, rest = i+1, rest/len(alphabet) {
				letters[i] = alphabet[rest%len(alphabet)]
			}
			var scripts []string
			for _, n := range lengths {
				scripts = append(scripts, string(letters[:n]))
				letters = letters[n:]
			}
			if !yield(scripts) {
				return
			}
		}
	}
}

// setClients gives the scripts to clients at the given nodes.
func (w *world) setClients(scripts []string, nodes []int, roundSize uint8) {
	for i := range maxClients {
		w.actors[i].client = client{}
	}
	for i, script := range scripts {
		a := &w.actors[i]
		a.node = nodes[i]
		a.roundSize = roundSize
		for k := range script {
			a.script[k] = opKind(script[k])
		}
	}
}
