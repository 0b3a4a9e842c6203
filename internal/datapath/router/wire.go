package router

import (
	"encoding/binary"
	"errors"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// The encoding of operations and results between nodes: a version, then one
// after another. Numbers are varints, so that what is not set costs a byte.
const wireVersion = 1

const (
	flagCompare = 1 << iota
	flagVivify
	flagRetouch
	flagRecacheLast
	flagInvalidate
	flagDropValue
	flagMeta
	flagNoValue
	flagNoBump
	flagSiblings // the first release passes over it, and has none
	flagMoment   // from here on of always writable keys only
	flagBeside
	flagKept    // earlier releases pass over it: of a get they have nothing else, and of a set it comes later
	flagAttempt // from cluster level 4 on
)

func flag(on bool, bit uint64) uint64 {
	if on {
		return bit
	}
	return 0
}

// appendOp appends an operation; with the last moment that its node is known to have told, where
// it has to be begun soon after that.
func appendOp(dst []byte, op *unkai.Op, soon bool, last moment) []byte {
	flags := flag(op.Compare, flagCompare) | flag(op.Vivify, flagVivify) | flag(op.Retouch, flagRetouch) |
		flag(op.RecacheLast, flagRecacheLast) | flag(op.Invalidate, flagInvalidate) | flag(op.DropValue, flagDropValue) |
		flag(op.Meta, flagMeta) | flag(op.NoValue, flagNoValue) | flag(op.NoBump, flagNoBump) | flag(op.Siblings, flagSiblings) | flag(soon, flagMoment) |
		flag(len(op.Beside) > 0, flagBeside) | flag(op.Kept, flagKept) | flag(op.Attempt != 0, flagAttempt)
	dst = append(dst, byte(op.Kind))
	dst = binary.AppendUvarint(dst, flags)
	dst = wire.AppendBytes(dst, op.Key)
	dst = wire.AppendBytes(dst, op.Value)
	for _, n := range [...]uint64{uint64(op.Flags), op.CAS, op.NewCAS, op.Delta, op.Initial} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, n := range [...]int64{op.Expiry, op.VivifyExpiry, op.Recache} {
		dst = binary.AppendVarint(dst, n)
	}
	if soon {
		dst = binary.AppendUvarint(dst, uint64(last))
	}
	if len(op.Beside) > 0 {
		dst = appendSiblings(dst, op.Beside)
	}
	if op.Attempt != 0 {
		dst = wire.AppendU64(dst, op.Attempt)
	}
	return dst
}

// readOp reads an operation; key and value alias the message.
func readOp(r *wire.Reader, op *unkai.Op, c clock) {
	op.Kind = unkai.Kind(r.U8())
	flags := r.Uvarint()
	op.Key, op.Value = r.Bytes(), r.Bytes()
	op.Flags, op.CAS, op.NewCAS = uint32(r.Uvarint()), r.Uvarint(), r.Uvarint()
	op.Delta, op.Initial = r.Uvarint(), r.Uvarint()
	op.Expiry, op.VivifyExpiry, op.Recache = r.Varint(), r.Varint(), r.Varint()
	if flags&flagMoment != 0 {
		op.Until = c.until(moment(r.Uvarint()))
	}
	if flags&flagBeside != 0 {
		op.Beside = readSiblings(r, 0)
	}
	if flags&flagAttempt != 0 {
		op.Attempt = r.U64()
	}
	op.Compare, op.Vivify, op.Retouch = flags&flagCompare != 0, flags&flagVivify != 0, flags&flagRetouch != 0
	op.RecacheLast, op.Invalidate, op.DropValue = flags&flagRecacheLast != 0, flags&flagInvalidate != 0, flags&flagDropValue != 0
	op.Meta, op.NoValue, op.NoBump = flags&flagMeta != 0, flags&flagNoValue != 0, flags&flagNoBump != 0
	op.Siblings, op.Kept = flags&flagSiblings != 0, flags&flagKept != 0
	if op.Kind >= unkai.Kinds || len(op.Key) == 0 || len(op.Key) > unkai.MaxKeyLen || len(op.Value) > unkai.MaxValueLen || len(op.Beside) > unkai.MaxBeside {
		r.Fail()
	}
}

// maxOps bounds the operations of one message.
const maxOps = 1024

// readOps reads all operations of a message into b.
func readOps(msg []byte, b *unkai.Batch, c clock) error {
	r := wire.NewReader(msg)
	if r.U8() != wireVersion {
		return wire.ErrMalformed
	}
	c.slack = replica.ExtraTimeout(len(msg))
	for r.Len() > 0 {
		if len(b.Ops) == maxOps {
			return wire.ErrMalformed
		}
		readOp(r, b.Add(), c)
	}
	if r.Failed() || len(b.Ops) == 0 {
		return wire.ErrMalformed
	}
	return nil
}

const (
	flagStale = 1 << iota
	flagWonItem
	flagCreated
	flagWon
	flagWonBefore
	flagFetched
	flagError
	flagFull
	flagMoved
	flagElsewhere
	flagAway
	flagFlushed
	flagHasSiblings
	flagLate
	flagTold // the moment at which its node told it
	flagNoted
)

// maxErrorText is how much of an error another node is told, in bytes.
const maxErrorText = 200

// appendResult appends a result, and the moment, if there is one.
func appendResult(dst []byte, res *unkai.Result, m moment) []byte {
	flags := flag(res.Item.Stale, flagStale) | flag(res.Item.Won, flagWonItem) | flag(res.Created, flagCreated) |
		flag(res.Won, flagWon) | flag(res.WonBefore, flagWonBefore) | flag(res.Fetched, flagFetched) | flag(res.Err != nil, flagError) |
		flag(res.Flushed, flagFlushed) | flag(len(res.Siblings) > 0, flagHasSiblings) | flag(m != 0, flagTold) | flag(res.Noted, flagNoted)
	if res.Err != nil {
		flags |= flag(errors.Is(res.Err, store.ErrFull), flagFull) | flag(errors.Is(res.Err, coordinator.ErrNotReplica), flagMoved) |
			flag(errors.Is(res.Err, coordinator.ErrNeedsCoordinator), flagElsewhere) | flag(errors.Is(res.Err, coordinator.ErrTooFewReplicas), flagAway) |
			flag(errors.Is(res.Err, coordinator.ErrRequestExpired), flagLate)
	}
	dst = append(dst, byte(res.Status))
	dst = binary.AppendUvarint(dst, flags)
	if res.Err != nil {
		text := res.Err.Error()
		dst = wire.AppendBytes(dst, []byte(text[:min(len(text), maxErrorText)]))
	}
	dst = wire.AppendBytes(dst, res.Item.Value)
	for _, n := range [...]uint64{res.Item.CAS, uint64(res.Item.Flags), uint64(res.Size), res.Number, uint64(res.Accessed)} {
		dst = binary.AppendUvarint(dst, n)
	}
	dst = binary.AppendVarint(dst, res.Item.Expiry)
	dst = binary.AppendVarint(dst, res.ExpiryBefore)
	if len(res.Siblings) > 0 {
		dst = appendSiblings(dst, res.Siblings)
	}
	if m != 0 {
		dst = binary.AppendUvarint(dst, uint64(m))
	}
	return dst
}

func appendSiblings(dst []byte, all []unkai.Item) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(all)))
	for i := range all {
		it := &all[i]
		dst = binary.AppendUvarint(wire.AppendBytes(dst, it.Value), uint64(it.Flags))
		dst = binary.AppendVarint(dst, it.Expiry)
	}
	return dst
}

// readSiblings reads the items that stand beside another one. They share its cas unique.
func readSiblings(r *wire.Reader, unique uint64) []unkai.Item {
	const least = 3 // bytes of one
	n := r.Uvarint()
	if n == 0 || n > uint64(r.Len()/least) {
		r.Fail()
		return nil
	}
	out := make([]unkai.Item, n)
	for i := range out {
		out[i] = unkai.Item{Value: r.Bytes(), Flags: uint32(r.Uvarint()), Expiry: r.Varint(), CAS: unique}
	}
	return out
}

// readResult reads a result, whose value aliases the message, and the moment, if there is one.
func readResult(r *wire.Reader, res *unkai.Result) (m moment) {
	res.Status = unkai.Status(r.U8())
	flags := r.Uvarint()
	if flags&flagError != 0 {
		e := elsewhere{string(r.Bytes()), flags}
		if res.Err = e; flags&flagFull != 0 {
			res.Err = full{e}
		}
	}
	res.Item.Value = r.Bytes()
	res.Item.CAS, res.Item.Flags, res.Size = r.Uvarint(), uint32(r.Uvarint()), int(r.Uvarint())
	res.Number, res.Accessed = r.Uvarint(), uint32(r.Uvarint())
	res.Item.Expiry, res.ExpiryBefore = r.Varint(), r.Varint()
	if flags&flagHasSiblings != 0 {
		res.Siblings = readSiblings(r, res.Item.CAS)
	}
	if flags&flagTold != 0 {
		m = moment(r.Uvarint())
	}
	res.Item.Stale, res.Item.Won = flags&flagStale != 0, flags&flagWonItem != 0
	res.Created, res.Won = flags&flagCreated != 0, flags&flagWon != 0
	res.Noted = flags&flagNoted != 0
	res.WonBefore, res.Fetched, res.Flushed = flags&flagWonBefore != 0, flags&flagFetched != 0, flags&flagFlushed != 0
	bad := res.Status == unkai.Failed || res.Status == unkai.InDoubt
	if res.Status == unkai.Unanswered || res.Status > unkai.InDoubt || bad != (res.Err != nil) {
		r.Fail()
	}
	return m
}

// elsewhere is an error of another node.
type elsewhere struct {
	text  string
	flags uint64
}

func (e elsewhere) Error() string { return e.text }

// Is tells the errors that are acted upon.
func (e elsewhere) Is(target error) bool {
	switch target {
	case store.ErrFull:
		return e.flags&flagFull != 0
	case coordinator.ErrNotReplica:
		return e.flags&flagMoved != 0
	case coordinator.ErrNeedsCoordinator:
		return e.flags&flagElsewhere != 0
	case coordinator.ErrTooFewReplicas:
		return e.flags&flagAway != 0
	case coordinator.ErrRequestExpired:
		return e.flags&flagLate != 0
	}
	return false
}

// full is elsewhere's error of a full store, in words that clients of memcached
// know.
type full struct{ elsewhere }

// MemcacheText is what a client of memcached expects to be told.
func (full) MemcacheText() string { return "out of memory storing object" }
