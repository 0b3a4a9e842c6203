package purge_test

import (
	"math/bits"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
)

// The model is one always-writable key with W=1. It runs the real steps of a promise and of a drop, the real Leader
// and Bounds, and the real records of package causal. It supplies disks, a network, clients and the managers.
//
// Background work has no schedule and no limit: each piece can run in any state, or never. A handoff can therefore
// take arbitrarily long. Only the events in a budget are limited.

const (
	maxNodes      = 4
	maxOps        = 8
	maxTopologies = 10
)

// budget is how many more events of each kind may occur.
type budget struct {
	ops, restarts, jobs, flushes, fullDisks uint8
	// A deviation interrupts a procedure between two steps, or delays a message.
	deviations uint8
}

// nodeSet has one bit per node.
type nodeSet uint8

func (s nodeSet) has(n int) bool { return s>>n&1 != 0 }

func (s nodeSet) first() int { return bits.TrailingZeros8(uint8(s)) }

func only(n int) nodeSet { return 1 << n }

// topology is the placement of the key's bucket. Its epoch is its index in world.topologies.
type topology struct {
	changed, flushed uint8 // The epochs of the last change of the replicas and of the last flush
	cluster          nodeSet
	current, joining nodeSet
	leaving          nodeSet // Nodes that are detached, and stay members until they are removed
}

func (t topology) members() nodeSet { return t.current | t.joining }

func (t topology) isDrained(n int) bool {
	return (t.leaving &^ t.members()).has(n) || !t.cluster.has(n)
}

// mark is the counter of a watermark. All seats exist from the start.
type mark uint8

func (m mark) watermark() kv.Watermark {
	if m == 0 {
		return kv.Watermark{}
	}
	return kv.Watermark{Counter: uint64(m), Seat: maxNodes}
}

type contents struct {
	record    recordID
	watermark mark
	_         uint8 // Without padding, a world is hashed as plain memory
}

// disk is a store. A power loss keeps only synced.
type disk struct{ applied, synced contents }

// place selects one of a node's two stores.
type place uint8

const (
	mainStore place = iota
	hintStore
)

type node struct {
	disks [2]disk
	// These fields survive a restart.
	epoch    uint8
	process  uint8
	reserved uint8 // No dot has a higher counter
	isLazy   bool
	isFull   bool
	_        uint8
	volatile
}

// volatile is what a restart resets.
type volatile struct {
	fetched       fetch    // What an interrupted batch has read
	delivered     recordID // A hint that a replica has confirmed, and that an interrupted handoff has yet to delete
	promised      mark
	lastDot       uint8
	completeSince uint8
	lastPlace     place
	droppedIn     uint8 // The topology.changed of the last drop
	// The index of the next step of an interrupted promise or drop, or 0.
	promiseStep, dropStep uint8
	dropEpoch             uint8
}

// message is a delayed record. It can arrive at any time while its receiver's process lives.
type message struct {
	record    recordID
	to, epoch uint8
	reason    uint8
	compared  mark
}

// promises is a round for which the leader collects promises.
type promises struct {
	epoch     uint8 // 0 if there is none
	target    mark
	granted   nodeSet
	processes [maxNodes]uint8
}

// announcement is a watermark that has been sent to some replicas and has not arrived.
type announcement struct {
	epoch     uint8
	watermark mark
	to        nodeSet
}

// world is the whole state. It is comparable, and copying it is a snapshot.
type world struct {
	leader purge.Leader
	plainState
}

type plainState struct {
	nodes      [maxNodes]node
	delayed    message
	topologies [maxTopologies]topology
	epoch      uint8
	isCopied   bool // A current replica has transferred the bucket to the joining set

	leaderNode, leaderEpoch uint8 // Where world.leader runs, and the epoch of its round
	promises                promises
	announced               announcement

	left budget
	history
}

func (w *world) newest() topology { return w.topologies[w.epoch] }

func (w *world) viewOf(n int) topology { return w.topologies[w.nodes[n].epoch] }

// placeOf returns the store in which a node serves the key.
func (w *world) placeOf(n int) place {
	if w.viewOf(n).members().has(n) {
		return mainStore
	}
	return hintStore
}

func (w *world) recordAt(n int, p place) recordID { return w.nodes[n].disks[p].applied.record }

func (w *world) hasFormerCopy(n int) bool {
	return w.placeOf(n) == hintStore && w.nodes[n].droppedIn != w.viewOf(n).changed
}

// write changes a store under the node's sync policy.
func (w *world) write(n int, p place, c contents) {
	w.nodes[n].disks[p].applied = c
	if !w.nodes[n].isLazy {
		w.sync(n, p)
	}
}

func (w *world) writeRecord(n int, p place, r recordID) {
	w.write(n, p, contents{record: r, watermark: w.nodes[n].disks[p].applied.watermark})
}

func (w *world) sync(n int, p place) {
	d := &w.nodes[n].disks[p]
	if d.synced.record != d.applied.record {
		w.recordFsync(d.applied.record)
	}
	d.synced = d.applied
}

// raiseWatermark fsyncs under every policy, as store.Engine.SetWatermark does.
func (w *world) raiseWatermark(n int, to mark) {
	stored := &w.nodes[n].disks[mainStore].applied
	own := purge.Bounds{Watermark: stored.watermark.watermark()}
	if other := (purge.Bounds{Watermark: to.watermark()}); !own.Covers(other) {
		stored.watermark = mark(own.Merge(other).Watermark.Counter)
		w.sync(n, mainStore)
	}
}

// forgetOwnWrites keeps later writes from claiming the node's earlier ones; see causal.Env.CompleteSince.
func (n *node) forgetOwnWrites() { n.completeSince = max(n.completeSince, n.lastDot) }

// forgetUnused clears the state that cannot affect a later event, so that equivalent worlds are equal.
func (w *world) forgetUnused() {
	if w.left.ops > 0 {
		return
	}
	for i := range w.nodes {
		n := &w.nodes[i]
		n.reserved, n.lastDot, n.completeSince, n.lastPlace, n.fetched = 0, 0, 0, 0, fetch{}
		if w.left.deviations == 0 && w.delayed.record == 0 {
			n.promised = 0
		}
	}
}

// bounds describes the worlds of a search.
type bounds struct {
	name            string
	nodes, replicas int
	lazy            nodeSet
	alphabet        []opKind
	budget
}

func (b *bounds) start() world {
	var w world
	w.epoch, w.left = 1, b.budget
	w.topologies[1] = topology{changed: 1, cluster: only(b.nodes) - 1, current: only(b.replicas) - 1}
	for n := range b.nodes {
		w.nodes[n] = node{epoch: 1, isLazy: b.lazy.has(n), droppedIn: 1}
	}
	return w
}
