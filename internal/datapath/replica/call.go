package replica

import (
	"errors"
	"fmt"
	"sync/atomic"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/hold"
	"unkai/internal/store"
)

// Status is the outcome of a Call.
type Status uint8

// Call outcomes.
const (
	Pending Status = iota
	// OK: the record was read, or the value was accepted and is durable.
	OK
	// Rejected: the replica has promised or accepted the higher ballot Call.HighestBallot.
	Rejected
	// Fenced: the replica has the bucket in another epoch, returned in Call.Epoch, or does not
	// store the bucket. Retry with an up-to-date topology.
	Fenced
	// Failed: the call had no effect; see Call.Err.
	Failed
	// Unknown: the call may have taken effect; see Call.Err.
	Unknown
)

// Call is one request to one replica, and its response. The caller fills in the request and must
// not touch the Call until it completes. The Call can then be reused.
//
// The method that receives the Call selects the operation. Prepare and Accept are the two Paxos phases. Install
// stores a record that is already chosen. Update, Merge and Fetch serve always-writable keys.
type Call struct {
	Epoch  kv.Epoch
	Bucket kv.Bucket
	Hash   uint64
	Key    []byte

	// Read and Prepare append the value to Buf. For Read, Access is the access time to record, and
	// NoValue omits the value.
	Buf     []byte
	Access  store.AccessTime
	NoValue bool

	// MaxValueLen, unless it is 0, makes a local Read omit a longer value of a strong key.
	MaxValueLen int
	// AllowUnsynced makes a local Read return at once, even if the record is not durable yet.
	AllowUnsynced bool
	// Optional drops a request to another node if many are in flight; see peer.Call.
	Optional bool

	// Ballot is the ballot to promise (Prepare) or accept (Accept). The other fields are for
	// Accept: the ballot to promise along with it (0 for none), the item (the zero Item is a
	// tombstone), and its initial access metadata; see store.Write.
	Ballot     kv.Ballot
	NextBallot kv.Ballot
	Item       kv.Item
	Fetched    bool
	Accessed   uint32

	// ValueOf, unless it is zero, is a record whose value need not be sent. Read and Prepare omit the value if
	// the replica has that record. Accept and Merge give its value to their item, which has none.
	ValueOf Version
	// Patch, if not empty, turns the value of ValueOf into that of an Accept's item. The item then has its value, and
	// a request to another node carries only the patch.
	Patch []byte

	// IsNewKey means that the coordinator has no value for the key. Prepare may then keep its promise in
	// memory, and Accept requires that the replica has no value either; see round.Offer.
	IsNewKey bool

	// IsConditional makes a local Accept require that the replica still holds the value of ballot Base; see
	// register.State.AcceptOnto.
	IsConditional bool
	Base          kv.Ballot

	// Reserved lets a Prepare or an Accept use reserved space; see store.Write.
	Reserved bool

	// RecordEpoch, for Install, is the epoch in which the record was accepted.
	RecordEpoch kv.Epoch

	// Causal is set only for always-writable keys.
	Causal *CausalArgs

	// Done is notified if the call completes after the method has returned.
	Done DoneHandler
	// Tag is for the caller's use.
	Tag int

	// The response.
	Status        Status
	Found         store.ReadResult // Read: the record; Prepare: the previously accepted record
	HighestBallot kv.Ballot        // the highest ballot promised or accepted
	MinBallot     kv.Ballot        // Prepare: the bucket's minimum ballot
	Err           error
	// Installed reports whether a successful Install changed the record.
	Installed bool
	// Hold is the tag of another node's holds on the key, if Status is OK.
	Hold hold.Tag

	memory  *account.Consumer // Set for the calls of peers; see chargeValue
	charged int
	replica *Local        // The replica that executes the call
	write   store.Write   // The call's write or barrier. The engine owns it until the callback.
	stage   atomic.Uint32 // See stageStarted
}

// Reset clears the call's references to keys and values, so that a pooled call does not retain
// them. It keeps Buf.
func (c *Call) Reset() {
	c.Key = nil
	c.Item = kv.Item{}
	c.Found = store.ReadResult{}
	c.Err = nil
	if c.write.Callback != nil { // Most calls are reads or go to other nodes, and the struct is large
		c.write = store.Write{}
	}
	c.Causal = nil
	c.Reserved = false
	c.ValueOf = Version{}
	c.Patch = nil
	c.MaxValueLen = 0
	c.AllowUnsynced = false
	c.Optional = false
	c.IsNewKey = false
	c.IsConditional = false
	c.Base = 0
}

// startOn clears the response before a replica executes the call.
func (c *Call) startOn(r *Local) {
	c.Status = Pending
	c.Err = nil
	c.HighestBallot = 0
	c.Hold = 0
	c.replica = r
}

// LimitValue makes a local Read of a strong key omit a value that exceeds what is left of a budget.
func (c *Call) LimitValue(budget int) {
	c.MaxValueLen = max(budget, 0)
	c.NoValue = c.NoValue || budget <= 0
}

// ValueCost returns what a local Read takes from the budget of LimitValue. A value that was omitted as too large counts
// too, so that later, smaller values do not overtake it. A read that is not done already has its value and only waits
// for the fsync, so it counts as well.
func (c *Call) ValueCost(isDone bool) int {
	if c.NoValue || (isDone && c.Status != OK) || c.HasKnownValue() {
		return 0
	}
	return c.Found.ValueLen
}

// IsValueOmitted reports whether a successful read returned the size of a value without the value.
func (c *Call) IsValueOmitted() bool { return len(c.Found.Record.Item.Value) < c.Found.ValueLen }

// copyValue moves the value of the response to c.Buf.
func (c *Call) copyValue() {
	if item := &c.Found.Record.Item; len(item.Value) > 0 {
		start := len(c.Buf)
		c.Buf = append(c.Buf, item.Value...)
		item.Value = c.Buf[start:]
	}
}

// DoneHandler is notified, on any goroutine, when a call completes. It must not block.
type DoneHandler interface{ OnCallDone(*Call) }

// isApplied reports whether the engine applied the call's write. It is valid once Engine.Write has
// returned, because the engine reports a rejection before it returns. A store that fails later
// serves no more reads or writes.
func (c *Call) isApplied() bool { return c.stage.Load() != stageDone || c.write.Err == nil }

// Call.stage resolves the race between the method returning and the call completing.
const (
	stageStarted = iota
	stageAsync   // The method has returned, so completion is reported to Done
	stageDone
)

// isDoneOrDefer reports whether the call has completed. If not, it arranges for signalDone to
// notify c.Done.
func (c *Call) isDoneOrDefer() bool {
	return c.stage.Load() == stageDone || !c.stage.CompareAndSwap(stageStarted, stageAsync)
}

// completeWith sets the response. It returns true, so that a method can return it to report completion.
func (c *Call) completeWith(s Status, err error) bool {
	c.Status, c.Err = s, err
	return true
}

// signalDone completes a call that has waited. It notifies c.Done only if the method has already returned.
func (c *Call) signalDone() {
	if !c.stage.CompareAndSwap(stageStarted, stageDone) {
		c.Done.OnCallDone(c)
	}
}

// setStatus sets the response from the result of c.write.
func (c *Call) setStatus(operation string) {
	switch {
	case c.write.Err == nil:
		c.Status = OK
	case errors.Is(c.write.Err, store.ErrFailed):
		c.Status, c.Err = Unknown, fmt.Errorf("%s: %w", operation, c.write.Err)
	default:
		c.Status, c.Err = Failed, fmt.Errorf("%s: %w", operation, c.write.Err)
	}
}

// readCallback completes a Read once the record that it saw is durable.
type readCallback Call

// WriteDone implements store.WriteCallback.
func (b *readCallback) WriteDone(*store.Write) {
	c := (*Call)(b)
	c.setStatus("read")
	if c.Status == Unknown {
		c.Status = Failed // A read is never in doubt
	}
	c.signalDone()
}

// writeCallback completes a call that changes a record, once the write is durable.
type writeCallback Call

// WriteDone implements store.WriteCallback.
func (a *writeCallback) WriteDone(w *store.Write) {
	c := (*Call)(a)
	c.setStatus("write")
	if c.Status == OK && w.Record.Kind() != store.KindNone { // A barrier has no record
		c.replica.Sweeps.AddRecord(w.Bucket, w.Key, &w.Record)
	}
	if c.Status != OK && c.Causal != nil { // Other replicas may have this always-writable write; see MissedWrites
		c.replica.missedWrites.Add(1)
	}
	c.signalDone()
}
