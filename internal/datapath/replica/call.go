package replica

import (
	"fmt"
	"sync/atomic"

	"unkai"
	"unkai/internal/core/register"
	"unkai/internal/store"
)

// Status is how a replica answered a call.
type Status uint8

// The answers.
const (
	Pending Status = iota
	// OK: the record was read, or the value was accepted and is durable.
	OK
	// Rejected: Call.Seen has been promised or accepted, which is higher.
	Rejected
	// Fenced: for the replica the bucket is in another epoch, which is Call.Epoch
	// now, or not its to hold; ask again under the topology that says so.
	Fenced
	// Failed: certainly not done; Call.Err says why.
	Failed
	// Unknown: it may have been done; Call.Err says why.
	Unknown
)

// Call is one question to one replica and its answer. Its owner fills in the
// question and leaves it alone until it is answered; then it may be used again.
type Call struct {
	Epoch  unkai.Epoch
	Bucket unkai.Bucket
	Hash   uint64
	Key    []byte

	// Of a Read or a Prepare: where to append the value; of a Read also how it
	// counts as an access, and whether the value is not wanted at all.
	Buf     []byte
	Access  store.AccessTime
	NoValue bool

	// Of a Read: whether the lineage of what the replica's node has proposed is wanted.
	WantLineage bool

	// Of a Prepare: the ballot to be promised. Of an Accept: the ballot, the
	// promise that goes with it (0: none), the item (the zero Item is a
	// tombstone), and the marks of having been read that it begins with; see
	// store.Write.
	Ballot     unkai.Ballot
	NextBallot unkai.Ballot
	Item       unkai.Item
	Fetched    bool
	Accessed   uint32

	// Reserved lets a Prepare or an Accept use reserved space; see store.Write.
	Reserved bool

	// Of an Install: the epoch under which the record was accepted.
	RecordEpoch unkai.Epoch

	// Causal is there for always writable keys only.
	Causal *CausalArgs

	// Done hears of an answer that was not there when the method returned.
	Done DoneHandler
	// Tag is the caller's own.
	Tag int

	// The answer.
	Status        Status
	Found         store.ReadResult // of a Read; of a Prepare what was accepted before it
	HighestBallot unkai.Ballot     // the highest ballot promised or accepted
	MinBallot     unkai.Ballot     // of a Prepare: the bucket's floor
	Err           error
	// Lineage, of a Read with Trace; zero: nothing is known of it.
	Lineage register.Lineage
	// Installed: an Install that was OK has changed something.
	Installed bool

	replica *Local
	write   store.Write
	stage   atomic.Uint32
}

// Reset lets go of what the call was about, so that one that is kept for later
// keeps no key or value of others; Buf stays.
func (c *Call) Reset() {
	c.Key, c.Item, c.Found, c.Err, c.write, c.WantLineage, c.Causal = nil, unkai.Item{}, store.ReadResult{}, nil, store.Write{}, false, nil
	c.Reserved = false
}

// DoneHandler is told, from any goroutine, that a call has its answer. It must not
// block.
type DoneHandler interface{ OnCallDone(*Call) }

// applied reports whether the engine, which has just returned, has applied the
// call's write. If it has not, it has said so by now; a store that breaks later
// takes nothing more and is read no more.
func (c *Call) applied() bool { return c.stage.Load() != stageDone || c.write.Err == nil }

// A call's stages decide who speaks first: the method that returns, or the
// engine that has finished.
const (
	stageStarted = iota
	stageWaited  // the method has returned; the answer goes to Answered
	stageDone
)

// told reports whether the answer is there already; otherwise Answered will hear
// of it.
func (c *Call) told() bool {
	return c.stage.Load() == stageDone || !c.stage.CompareAndSwap(stageStarted, stageWaited)
}

func (c *Call) fail(s Status, err error) bool {
	c.Status, c.Err = s, err
	return true
}

func (c *Call) finish() {
	if !c.stage.CompareAndSwap(stageStarted, stageDone) {
		c.Done.OnCallDone(c)
	}
}

// setStatus turns how a write ended into the call's answer.
func (c *Call) setStatus(doing string) {
	switch {
	case c.write.Err == nil:
		c.Status = OK
	case isInDoubt(c.write.Err):
		c.Status, c.Err = Unknown, fmt.Errorf("%s: %w", doing, c.write.Err)
	default:
		c.Status, c.Err = Failed, fmt.Errorf("%s: %w", doing, c.write.Err)
	}
}

// barrier is a Read that waits until what it saw is durable.
type barrier Call

// WriteDone implements store.Done.
func (b *barrier) WriteDone(*store.Write) {
	c := (*Call)(b)
	c.setStatus("read")
	if c.Status == Unknown {
		c.Status = Failed // a read leaves nothing in doubt
	}
	c.finish()
}

// acceptance is a Prepare or an Accept on its way to the disk.
type acceptance Call

// WriteDone implements store.Done.
func (a *acceptance) WriteDone(w *store.Write) {
	c := (*Call)(a)
	c.setStatus("write")
	if c.Status == OK && w.Key != nil { // else it was a barrier
		c.replica.expect(w.Bucket, &w.Record)
	}
	if c.Status != OK && c.Causal != nil {
		c.replica.missed.Add(1)
	}
	c.finish()
}
