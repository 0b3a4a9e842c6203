package kv

// Kind is the type of an Op.
type Kind uint8

// The kinds of operation. Get, Touch and Delete do not use Op.Value.
const (
	Get       Kind = iota // Return the item; Retouch, Recache and Vivify can also modify it
	Touch                 // Change the expiration time
	Set                   // Store Value, overwriting any existing item
	Add                   // Store Value only if the key is absent
	Replace               // Store Value only if the key is present
	Append                // Add Value after the existing value
	Prepend               // Add Value before the existing value
	Increment             // Add Delta to a decimal number
	Decrement             // Subtract Delta from a decimal number, stopping at 0
	Delete                // Remove the item, or mark it stale if Invalidate is set
	Kinds                 // The number of the kinds above, which metrics count separately
)

// Program is the kind of an operation that runs a program: a sequence of procedures on one record. A procedure is a
// Redis command, script or transaction that takes effect atomically. Op.Value holds the program, and
// Result.Item.Value its output. Only Unkai's own servers create it. Its number is part of the peer protocol.
const Program Kind = 10

// String returns the name of the kind as it appears in metrics and logs.
func (k Kind) String() string {
	if k >= Kinds { // A Program counts as a set
		return "set"
	}
	return [...]string{"get", "touch", "set", "add", "replace", "append", "prepend", "incr", "decr", "delete"}[k]
}

// Op is one operation on one key. Both the classic memcached commands and the meta commands (mg,
// ms, md, ma) are translated to Ops, so clients can mix them safely. Unless noted otherwise, times
// are Unix milliseconds and 0 means never.
//
// The caller may reuse the memory of Key and Value once the operation has completed.
type Op struct {
	// The order of the fields limits the padding, because the data path copies and clears many Ops.

	Kind Kind

	// WholeGroup means that Key is the name of a group's record (see internal/core/hashtag), and that the
	// operation reads or replaces all of the group's keys. A Delete with a Value removes only the keys that the value
	// lists (groupcmd.NewMemberDelete). Only Unkai's own servers set it.
	WholeGroup bool

	Key   []byte
	Value []byte

	// Expiry is the expiration time of the stored item. Get, Increment, Decrement and Delete apply it only with
	// Retouch. Append and Prepend ignore it. A client.Backend also accepts a negative value, which is a TTL.
	Expiry int64

	// Delta is the operand of Increment and Decrement. With WholeGroup, it can hold a groupcmd.LayoutDigest.
	Delta uint64

	// Flags are the client flags of the stored item.
	Flags uint32

	// Conditions.

	// Compare makes a write a compare-and-swap: it applies only if the item's CAS unique equals CAS. Add and
	// Touch ignore it. Append, Prepend, Increment and Decrement ignore it if CAS is 0. For a Get, Compare means
	// that the client already has the value with that CAS unique.
	Compare bool
	CAS     uint64

	// ReadExpiry is the expiration time that the client read along with CAS. See DetectTouch.
	ReadExpiry int64

	// DetectTouch keeps a compare-and-swap Set from undoing a touch, which does not change the CAS
	// unique. If Expiry equals ReadExpiry, the item keeps its current expiration time. Otherwise the
	// comparison also requires that time to equal ReadExpiry.
	DetectTouch bool

	// CompareExpiry makes a compare-and-swap Set or Delete also require the item's expiration time to
	// equal ReadExpiry.
	CompareExpiry bool

	// UnlessDeleted makes an Add return Miss if the key was deleted or flushed since the cluster's
	// unacknowledged loss of data. A compare-and-swap Set with it also stores an absent key that has not changed
	// since that loss, because the compared item has then only expired.
	UnlessDeleted bool

	// Evict makes a Delete apply only if the key belongs to a cache namespace. With Compare, the
	// item's expiration time must also equal Expiry.
	Evict bool

	// Changes to the item.

	// Retouch applies Expiry during a Get (gat, mg T), an Increment or Decrement (ma T), or an
	// invalidating Delete (md I T). Redis's GETEX must change only strings. It sets Flags to rediskey.HashFlags, and
	// such a Get keeps the expiration time of a hash, list, set or sorted set.
	Retouch bool

	// Invalidate makes a Delete mark the item stale instead of removing it (md I). It also makes a
	// compare-and-swap Set with an older CAS unique store its value as stale (ms I).
	Invalidate bool

	// Stale makes a Set, Add or Replace store its value as stale, for example to restore a backup.
	Stale bool

	// Restored marks the number of a Set or Add as a total that was copied from a backup or another server. An
	// always-writable key then adds the increments of a counter that another node starts later.
	Restored bool

	// DropValue makes a Delete keep the item but clear its value (md x).
	DropValue bool

	// Vivify creates the item if it is absent, with the expiration time VivifyExpiry. Get creates
	// an empty item, Append and Prepend store Value, and Increment and Decrement store Initial.
	Vivify       bool
	VivifyExpiry int64
	Initial      uint64

	// NewCAS, if not 0, is the CAS unique to give the resulting item (meta flag E).
	NewCAS uint64

	// Beside lists siblings that a Set or Add of an always-writable key stores along with Value,
	// for example to restore a backup. They are raw values, in the order in which a Get returns
	// them.
	Beside []Item

	// Recache, if not 0, lets a Get win the right to recache an item that expires before this time
	// (mg R). RecacheLast makes that check use the expiration time that Retouch sets.
	Recache     int64
	RecacheLast bool

	// Meta marks a Get from the meta protocol. Only such a Get can win the right to recache an existing item. It
	// also ignores a namespace's default of returning siblings.
	Meta bool

	// The form of values and results.

	// NoValue omits the value from the result of a Get.
	NoValue bool

	// NoSize, with NoValue, leaves Result.Size undefined, so that the value need not be read.
	NoSize bool

	// NoBump leaves the item's last access time unchanged (mg u).
	NoBump bool

	// Siblings makes a Get of an always-writable key return all conflicting versions.
	Siblings bool

	// Kept makes Set, Add, Replace and Get use the raw value (see internal/core/terms). Without Kept,
	// a client sees the value without its explicit index terms.
	Kept bool

	// KnownEpoch and KnownBallot, if not 0, identify a record whose value the caller or the router of a Get has. See
	// Result.HasKnownValue. Only Unkai's own servers set them.
	KnownEpoch  Epoch
	KnownBallot Ballot

	// State of the data path. A caller leaves these fields zero.

	// Background marks an operation that a node started itself, such as an eviction. It is not
	// counted as client traffic. Either all operations of a batch have it, or none.
	Background bool
	// NoRedirect lets any replica run the round that a read needs, instead of redirecting the read to the key's
	// coordinator. The router sets it if the coordinator has not served the read, or if the batch also has writes,
	// which would overtake a redirected read.
	NoRedirect bool

	// Member is the caller's key, if that key is stored in a group. The router sets it, and replaces Key
	// with the name of the group's record until the operation has completed.
	Member string

	// Until is the deadline for starting a write to an always-writable key. After it, the write may
	// already have been retried on another node. It is in nanoseconds of this process's uptime, and
	// 0 means no deadline.
	Until int64

	// Attempt identifies one attempt at a Set of an always-writable key that may be retried on
	// another node. The router assigns it. It is 0 if the Set is never retried.
	Attempt uint64

	// Quota is the memory that the router has reserved for the operation's values, in bytes. Operations that run
	// together share the sum of their quotas, and one whose value does not fit is deferred. Zero means no limit.
	Quota int

	// Limits, if not nil, restricts what the operation may store. The coordinating node sets it, and
	// it is not sent to other nodes.
	Limits Limits

	// Placement caches the lookup of Key for all layers of the data path. The router resets it, and
	// it is not sent to other nodes.
	Placement Placement
}

// UsesGroup reports whether Key is the name of a group's record.
func (op *Op) UsesGroup() bool { return op.WholeGroup || op.Member != "" }

// Placement is the result of looking up a key in one topology.
type Placement struct {
	Epoch     Epoch  // Of that topology; 0 if the key has not been looked up
	Namespace uint32 // 1 + the index of the key's namespace, or 0
	Hash      uint64
}

// Limits supplies the limits of a key's namespace at the moment when an operation is applied.
type Limits interface {
	// MaxExpiry returns the latest expiration time that a write may set, or 0 if there is no limit.
	MaxExpiry(key []byte) int64
	// AdmitGrowth returns an error if the namespace may not grow by this many bytes.
	AdmitGrowth(key []byte, bytes int) error
	// IsEvictable reports whether the namespace is a cache.
	IsEvictable(key []byte) bool
}

// Status is the outcome of an operation.
type Status uint8

// The outcomes of an operation. Failed and InDoubt also set Result.Err.
const (
	Unanswered Status = iota // Not completed yet
	OK                       // Found, stored, touched, deleted, incremented or decremented
	Miss                     // The item does not exist
	Exists                   // The item's CAS unique did not match
	NotStored                // The precondition of Add, Replace, Append or Prepend failed
	NotNumber                // Arithmetic on a value that is not a number, or any edit of a Redis collection
	TooLarge                 // The result would exceed the maximum value size
	Failed                   // Failed and certainly had no effect ("not applied")
	InDoubt                  // Failed, but may have taken effect ("in doubt")
)

// CannotRun is the outcome of a Program that the coordinator cannot run. It has had no effect, so its sender runs it.
const CannotRun Status = InDoubt + 1

// Result is the response to an Op.
type Result struct {
	Status Status
	// Noted is true if a node has already recorded this operation in its log of slow operations.
	Noted bool
	// HasKnownValue means that the item has the value of Op.KnownBallot. Item.Value and Size are then
	// left to the component that has set that field.
	HasKnownValue bool
	// Flushed is true if the key had an item that a flush_all invalidated.
	Flushed bool
	// Hold, if not 0, means that the reply must wait for another pipeline (see internal/datapath/hold). The router
	// waits and clears it, unless the batch is CallerOrdered or CallerHolding.
	Hold uint32
	// Ballot and Epoch identify the record that a Get has found, if this process has read it without a round. They are
	// otherwise 0, and always for a key in a group or an always-writable key.
	Ballot Ballot
	Epoch  Epoch
	// Item is the item that a Get found, or the item after a write. Item.Value holds a Get's value or a
	// Program's output, and is valid only until the batch is reused.
	Item Item
	// Siblings are the versions that conflict with Item, if Op.Siblings or the key's namespace requests them.
	// Their values are valid as long as Item.Value. After a write with Op.Beside they have no values.
	Siblings []Item
	// Size is the size of the item's value in bytes, even if the value is omitted. It is undefined
	// after a Touch or a Delete. For a Program, it is the number of bytes by which the value has grown.
	Size int
	// ExpiryBefore is the item's expiration time before the operation. It is set even if the item
	// had expired and the operation treated it as absent.
	ExpiryBefore int64
	// Number is the result of Increment or Decrement. For a Program, it counts the transactions that WATCH aborted.
	// For a Delete of a list of members, it counts those that existed.
	Number uint64
	// NodeWithoutScripts is the coordinator's ID if the status is CannotRun because that node runs no
	// scripts. Otherwise it is 0.
	NodeWithoutScripts NodeID
	// Created is true if Op.Vivify created the item.
	Created bool
	// Won is true if this client won the right to recache the item. WonBefore is true if another
	// client had already won it.
	Won, WonBefore bool
	// Fetched is true if the item was read before, and Accessed is the last access time in Unix
	// seconds. One node tracks both in memory; they are not stored with the item. They are its access metadata.
	Fetched  bool
	Accessed uint32
	// Err is the cause of a Failed or InDoubt status.
	Err error
}

// ValueBytes returns the total size of the result's values, including siblings.
func (r *Result) ValueBytes() int {
	n := len(r.Item.Value)
	for i := range r.Siblings {
		n += len(r.Siblings[i].Value)
	}
	return n
}
