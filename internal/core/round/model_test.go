package round_test

import (
	"hash/maphash"
	"unsafe"

	"unkai/internal/core/kv"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/core/round"
)

// These files are a model checker for one strong key. It runs the real Round and Read against the real acceptor,
// commands, purge rule, flush rule, quorums and topologies. It has no protocol logic of its own, only:
//
//   - a network, and replicas that store what package register decides (model_replica_test.go);
//   - a driver that executes actions, like the coordinator (model_driver_test.go, model_operations_test.go);
//   - the steps that a scheduler can choose (model_steps_test.go);
//   - a check of the clients' history for linearizability (model_history_test.go).
//
// scenarios_test.go generates the clusters, start states and scripts. explore_test.go searches them.

const (
	maxNodes    = 6
	maxClients  = 3
	maxMessages = 24
	maxScript   = 4
	// maxRoundSize is the most operations in one round. Three have a first, a middle and a last one.
	maxRoundSize = 3
	// copier is the actor that runs the rounds of a migration. The other actors are clients.
	copier = maxClients
	// noActor marks a request whose response is no longer awaited.
	noActor = -1
)

// world is one state of the model. It has no reference to mutable memory, so an assignment copies it.
type world struct {
	core
	nodes   [maxNodes]node // The first size nodes exist
	history history
	// messages holds the first count requests and responses in flight, oldest first.
	messages [maxMessages]message
	actors   [maxClients + 1]actor
}

// core is the part of a world that has a fixed size.
type core struct {
	*scenario
	count int
	// remaining limits the background events.
	remaining events
	// published is the index of the newest topology that any node has.
	published int
	// copied holds the nodes that have transferred the key to the joining set.
	copied quorum.Mask
	// flushOp is the position in the history of a flush that has not completed, plus one.
	flushOp   int
	violation string
}

// node is a process with its replica.
type node struct {
	topology int // Index in cluster.topologies
	// stored is what reads see, and durable what a power loss keeps.
	stored, durable record
	minBallot       kv.Ballot
	volatilePromise kv.Ballot
	// reserved is the persisted bound on the node's own ballots and on its promises in memory.
	reserved uint64
	memory   round.Memory
	isFull   bool
	// copies counts its tries to transfer the key.
	copies int
	// confirmed holds the nodes that have agreed to the purge of this node's tombstone.
	confirmed confirmations
}

// record is a replica's record of the key. The zero value means that there is none.
type record struct {
	register.State
	item
}

// item is what clients see of the key. Its value lists the operations that produced it, which exposes a lost,
// repeated or reordered one.
type item struct {
	value value
	ttl   value // The operation that has last touched the item, or 0
	cas   uint64
}

// value is a list of operation IDs, four bits each.
type value uint64

// unread stands for a value that a response omits. No operation has this ID.
const unread value = 0xf

type confirmations struct {
	tombstone kv.Ballot
	epoch     kv.Epoch
	by        quorum.Mask
}

// message is a request in flight, or the response to it.
type message struct {
	actor    int // Or noActor
	from, to int // Nodes
	action   round.Action
	epoch    kv.Epoch
	request  round.Request // To is 0
	member   int           // Index of node to in the sender's route
	// item is the proposal, and later the item of the response.
	item       item
	wantsValue bool

	isResponse bool
	response   round.Response
	// isHeld means that the scheduler delays the message, which is otherwise delivered in order.
	isHeld bool
	// isLost marks a response whose sender has restarted.
	isLost bool
}

func (m *message) isLocal() bool { return m.from == m.to }

func (m *message) isRead() bool { return m.action == round.ReadLocal || m.action == round.Confirm }

var hashSeed = maphash.MakeSeed()

// hash identifies a world, barring collisions. It hashes memory, because that is several times faster than visiting
// the fields. Differences in padding could only make the search visit a state twice.
func (w *world) hash() uint64 {
	var h maphash.Hash
	h.SetSeed(hashSeed)
	h.Write(bytesOf(&w.core))
	h.Write(bytesOfAll(w.nodes[:w.size]))
	h.Write(bytesOfAll(w.history.ops[:w.history.count]))
	h.Write(bytesOfAll(w.messages[:w.count]))
	for i := range w.actors {
		a := &w.actors[i]
		h.Write(bytesOf(&a.client))
		if a.isBusy {
			h.Write(bytesOf(&a.operation))
			h.Write(bytesOfAll(a.saved[:a.savedCount]))
		}
	}
	return h.Sum64()
}

func bytesOf[T any](v *T) []byte { return unsafe.Slice((*byte)(unsafe.Pointer(v)), unsafe.Sizeof(*v)) }

func bytesOfAll[T any](s []T) []byte {
	return unsafe.Slice((*byte)(unsafe.Pointer(unsafe.SliceData(s))), uintptr(len(s))*unsafe.Sizeof(s[0]))
}

// copyFrom is an assignment that skips the unused parts.
func (w *world) copyFrom(from *world) {
	w.core = from.core
	copy(w.nodes[:], from.nodes[:from.size])
	copy(w.history.ops[:], from.history.ops[:from.history.count])
	w.history.counters = from.history.counters
	copy(w.messages[:], from.messages[:from.count])
	for i := range w.actors {
		a := &w.actors[i]
		if a.isBusy || from.actors[i].isBusy {
			a.operation = from.actors[i].operation
			copy(a.saved[:a.savedCount], from.actors[i].saved[:])
		}
		a.client = from.actors[i].client
	}
}

func (w *world) view(i int) *round.View { return &w.topologies[w.nodes[i].topology].views[i] }

func (w *world) addMessage(m *message) {
	if w.count == maxMessages { // Only a long walk collects this many. The network loses the oldest that it may.
		for i := range w.count {
			if w.messages[i].actor == noActor {
				w.takeMessage(i)
				break
			}
		}
	}
	w.messages[w.count] = *m
	w.count++
}

func (w *world) takeMessage(i int) message {
	m := w.messages[i]
	copy(w.messages[i:], w.messages[i+1:w.count])
	w.count--
	return m
}

// forgetMessages ends an actor's wait for its messages. Its requests stay in flight.
func (w *world) forgetMessages(actor int) {
	for i := w.count - 1; i >= 0; i-- {
		switch m := &w.messages[i]; {
		case m.actor != actor:
		case m.isResponse || m.isRead():
			w.takeMessage(i)
		default:
			m.actor = noActor
			m.member = 0
		}
	}
}
