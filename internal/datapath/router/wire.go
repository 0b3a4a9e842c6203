package router

import (
	"cmp"
	"encoding/binary"
	"errors"

	"unkai/internal/core/command"
	"unkai/internal/core/errcode"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

// This file encodes the requests that a router forwards to a coordinator (peer.MsgOperations), and their
// responses. Nodes of different releases exchange them, so the order of fields and flags is fixed.
//
// deadline.go explains the timestamps.

// wireVersion is the first byte of a message, followed by operations or results. Most numbers are
// varints, so an unset field costs one byte.
const wireVersion = 1

// The flags of an operation. Most stand for the field of kv.Op with the same name.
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
	flagSiblings
	flagDeadline // This flag and the next are for always-writable keys only
	flagBeside
	flagRawValue // Op.Kept
	flagAttempt
	flagQuota
	flagEvict
	flagBackground
	// With flagDetectTouch, ReadExpiry replaces VivifyExpiry, which a Set does not use.
	flagDetectTouch
	flagNoSize
	flagCompareExpiry // Encoded like flagDetectTouch
	// With flagKnownVersion, KnownBallot and KnownEpoch replace Delta and Initial, which a Get does not use.
	flagKnownVersion
	flagNoRedirect
	flagUnlessDeleted
	flagWholeGroup
	flagMember
	flagStaleValue // Op.Stale
	flagRestored
)

func flagIf(isSet bool, flag uint64) uint64 {
	if isSet {
		return flag
	}
	return 0
}

// boolFlag is a flag that stands for one boolean field.
type boolFlag struct {
	flag  uint64
	field *bool
}

// opBools returns the flags of an operation's boolean fields.
func opBools(op *kv.Op) [21]boolFlag {
	return [...]boolFlag{
		{flagCompare, &op.Compare},
		{flagVivify, &op.Vivify},
		{flagRetouch, &op.Retouch},
		{flagRecacheLast, &op.RecacheLast},
		{flagInvalidate, &op.Invalidate},
		{flagDropValue, &op.DropValue},
		{flagMeta, &op.Meta},
		{flagNoValue, &op.NoValue},
		{flagNoBump, &op.NoBump},
		{flagSiblings, &op.Siblings},
		{flagRawValue, &op.Kept},
		{flagEvict, &op.Evict},
		{flagBackground, &op.Background},
		{flagDetectTouch, &op.DetectTouch},
		{flagNoSize, &op.NoSize},
		{flagCompareExpiry, &op.CompareExpiry},
		{flagNoRedirect, &op.NoRedirect},
		{flagUnlessDeleted, &op.UnlessDeleted},
		{flagWholeGroup, &op.WholeGroup},
		{flagStaleValue, &op.Stale},
		{flagRestored, &op.Restored},
	}
}

// appendOp appends op. If hasDeadline is set, the receiver must start it within startWindow of ts.
func appendOp(dst []byte, op *kv.Op, hasDeadline bool, ts timestamp) []byte {
	flags := flagIf(hasDeadline, flagDeadline) |
		flagIf(len(op.Beside) > 0, flagBeside) |
		flagIf(op.Attempt != 0, flagAttempt) |
		flagIf(op.Quota > 0, flagQuota) |
		flagIf(op.Member != "", flagMember)
	for _, b := range opBools(op) {
		flags |= flagIf(*b.field, b.flag)
	}
	secondExpiry := op.VivifyExpiry
	if op.DetectTouch || op.CompareExpiry {
		secondExpiry = op.ReadExpiry
	}
	delta, initial := op.Delta, op.Initial
	if op.KnownBallot != 0 {
		flags |= flagKnownVersion
		delta, initial = uint64(op.KnownBallot), uint64(op.KnownEpoch)
	}
	dst = append(dst, byte(op.Kind))
	dst = binary.AppendUvarint(dst, flags)
	dst = wire.AppendBytes(dst, op.Key)
	dst = wire.AppendBytes(dst, op.Value)
	for _, n := range [...]uint64{uint64(op.Flags), op.CAS, op.NewCAS, delta, initial} {
		dst = binary.AppendUvarint(dst, n)
	}
	for _, n := range [...]int64{op.Expiry, secondExpiry, op.Recache} {
		dst = binary.AppendVarint(dst, n)
	}
	if hasDeadline {
		dst = binary.AppendUvarint(dst, uint64(ts))
	}
	if len(op.Beside) > 0 {
		dst = appendSiblings(dst, op.Beside)
	}
	if op.Attempt != 0 {
		dst = wire.AppendU64(dst, op.Attempt)
	}
	if op.Quota > 0 {
		dst = binary.AppendUvarint(dst, uint64(op.Quota))
	}
	if op.Member != "" {
		dst = wire.AppendKey(dst, []byte(op.Member))
	}
	return dst
}

// readOp decodes an operation. Its key and value alias the message.
func readOp(r *wire.Reader, op *kv.Op, c localClock) {
	op.Kind = kv.Kind(r.U8())
	flags := r.Uvarint()
	for _, b := range opBools(op) {
		*b.field = flags&b.flag != 0
	}
	op.Key = r.Bytes()
	op.Value = r.Bytes()
	op.Flags = uint32(r.Uvarint())
	op.CAS = r.Uvarint()
	op.NewCAS = r.Uvarint()
	op.Delta = r.Uvarint()
	op.Initial = r.Uvarint()
	if flags&flagKnownVersion != 0 && op.Kind == kv.Get && op.Delta != 0 {
		op.KnownBallot, op.KnownEpoch = kv.Ballot(op.Delta), kv.Epoch(op.Initial)
		op.Delta, op.Initial = 0, 0
	}
	op.Expiry = r.Varint()
	op.VivifyExpiry = r.Varint()
	op.Recache = r.Varint()
	if op.DetectTouch || op.CompareExpiry {
		op.ReadExpiry, op.VivifyExpiry = op.VivifyExpiry, 0
	}
	if flags&flagDeadline != 0 {
		op.Until = c.startDeadline(timestamp(r.Uvarint()))
	}
	if flags&flagBeside != 0 {
		op.Beside = readSiblings(r, 0)
	}
	if flags&flagAttempt != 0 {
		op.Attempt = r.U64()
	}
	if flags&flagQuota != 0 {
		op.Quota = int(min(r.Uvarint(), maxQuota))
	}
	// A program always runs with a quota. The router sends none when it retries a program that is in doubt, so that one
	// gets the bytes that any batch may hold without a charge.
	if op.Kind == kv.Program {
		op.Quota = cmp.Or(op.Quota, admission.FreeBytes)
	}
	if flags&flagMember != 0 {
		op.Member = string(r.Key())
	}
	if !isWellFormed(op) {
		r.Fail()
	}
}

// isWellFormed reports whether a router can have sent op.
func isWellFormed(op *kv.Op) bool {
	if op.Kind > kv.Program || len(op.Key) == 0 {
		return false
	}
	if len(op.Key) > kv.MaxKeyLen || len(op.Value) > kv.MaxValueLen || len(op.Beside) > kv.MaxBeside {
		return false
	}
	if len(op.Member) > kv.MaxKeyLen {
		return false
	}
	hasQuota := op.Quota > 0
	return !hasQuota || command.IsReadOnly(op) || loadsValue(op)
}

// maxOps limits the operations in one request, and so the memory that its decoding takes. It equals the
// length of a connection's longest batch; see docs/decisions/requests.md#reads-across-distances.
// The receiver rejects a longer request as malformed.
const maxOps = 1024

// readOps appends the operations of a request to b.
func readOps(msg []byte, b *kv.Batch, c localClock) error {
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

// The flags of a result.
const (
	flagStale = 1 << iota
	flagWonItem
	flagCreated
	flagWon
	flagWonBefore
	flagFetched
	flagError
	flagFull
	flagNotReplica
	flagNeedsCoordinator
	flagTooFewReplicas
	flagFlushed
	flagHasSiblings
	flagExpired
	flagTimestamp // The responder's timestamp follows
	flagSlowLogged
	flagDeferred   // Only in response to a message with flagQuota
	flagKnownValue // Only for an operation with flagKnownVersion
	flagOverloaded
	flagGroupTooLarge
	flagNamespaceFull
	flagTooManyTombstones
)

// resultBools returns the flags of a result's boolean fields.
func resultBools(res *kv.Result) [9]boolFlag {
	return [...]boolFlag{
		{flagStale, &res.Item.Stale},
		{flagWonItem, &res.Item.Won},
		{flagCreated, &res.Created},
		{flagWon, &res.Won},
		{flagWonBefore, &res.WonBefore},
		{flagFetched, &res.Fetched},
		{flagFlushed, &res.Flushed},
		{flagSlowLogged, &res.Noted},
		{flagKnownValue, &res.HasKnownValue},
	}
}

// errorFlags lists the errors whose codes a result carries.
var errorFlags = [...]struct {
	flag uint64
	err  error
}{
	// These two precede ErrFull, so that clients get its code.
	{flagNamespaceFull, store.ErrNamespaceFull},
	{flagTooManyTombstones, store.ErrTooManyTombstones},
	{flagFull, store.ErrFull},
	{flagNotReplica, coordinator.ErrNotReplica},
	{flagNeedsCoordinator, coordinator.ErrNeedsCoordinator},
	{flagTooFewReplicas, coordinator.ErrTooFewReplicas},
	{flagExpired, coordinator.ErrRequestExpired},
	{flagDeferred, coordinator.ErrDeferred},
	{flagOverloaded, admission.ErrOverloaded},
	{flagGroupTooLarge, hashtag.ErrTooLarge},
}

// maxErrorText limits the error text in a result, in bytes.
// Every result of a batch can carry a text, so long texts would inflate the response.
const maxErrorText = 200

// Two outcomes of a program have no encoding of their own, and use statuses that a program does not need otherwise.
// CannotRun travels as NotStored, with Result.NodeWithoutScripts in place of Number. A deferral travels as TooLarge.

// encodeOutcome returns the status and the number that stand for res in a message.
func encodeOutcome(res *kv.Result) (status kv.Status, number uint64) {
	if res.Status == kv.CannotRun {
		return kv.NotStored, uint64(res.NodeWithoutScripts)
	}
	return res.Status, res.Number
}

// encodeDeferredProgram returns the result that stands for a deferred program in a message.
func encodeDeferredProgram(res *kv.Result) *kv.Result {
	return &kv.Result{Status: kv.TooLarge, Size: res.Size}
}

// decodeProgramOutcome reverses both encodings for the result of a program.
func decodeProgramOutcome(res *kv.Result) {
	switch res.Status {
	case kv.TooLarge:
		*res = coordinator.DeferredResult(res.Size)
	case kv.NotStored:
		res.Status = kv.CannotRun
		res.NodeWithoutScripts = kv.NodeID(res.Number)
		res.Number = 0
	}
}

// appendResult appends res, and ts unless it is 0.
func appendResult(dst []byte, res *kv.Result, ts timestamp) []byte {
	flags := flagIf(res.Err != nil, flagError) |
		flagIf(len(res.Siblings) > 0, flagHasSiblings) |
		flagIf(ts != 0, flagTimestamp)
	for _, b := range resultBools(res) {
		flags |= flagIf(*b.field, b.flag)
	}
	if res.Err != nil {
		for _, e := range errorFlags {
			flags |= flagIf(errors.Is(res.Err, e.err), e.flag)
		}
	}
	status, number := encodeOutcome(res)
	dst = append(dst, byte(status))
	dst = binary.AppendUvarint(dst, flags)
	if res.Err != nil {
		text := res.Err.Error()
		dst = wire.AppendBytes(dst, []byte(text[:min(len(text), maxErrorText)]))
	}
	dst = wire.AppendBytes(dst, res.Item.Value)
	flagsAndHold := uint64(res.Item.Flags) | uint64(res.Hold)<<32
	numbers := [...]uint64{res.Item.CAS, flagsAndHold, uint64(res.Size), number, uint64(res.Accessed)}
	for _, n := range numbers {
		dst = binary.AppendUvarint(dst, n)
	}
	dst = binary.AppendVarint(dst, res.Item.Expiry)
	dst = binary.AppendVarint(dst, res.ExpiryBefore)
	if len(res.Siblings) > 0 {
		dst = appendSiblings(dst, res.Siblings)
	}
	if ts != 0 {
		dst = binary.AppendUvarint(dst, uint64(ts))
	}
	return dst
}

func appendSiblings(dst []byte, siblings []kv.Item) []byte {
	dst = binary.AppendUvarint(dst, uint64(len(siblings)))
	for i := range siblings {
		it := &siblings[i]
		dst = wire.AppendBytes(dst, it.Value)
		dst = binary.AppendUvarint(dst, uint64(it.Flags)|flagIf(it.Stale, siblingStale)|flagIf(it.Won, siblingWon))
		dst = binary.AppendVarint(dst, it.Expiry)
	}
	return dst
}

// These bits of a sibling follow its 32 client flags.
const (
	siblingStale = 1 << (32 + iota)
	siblingWon
)

// readSiblings decodes a list of siblings, which all get the given CAS unique.
func readSiblings(r *wire.Reader, cas uint64) []kv.Item {
	const minSiblingBytes = 3 // One for each varint
	n := r.Uvarint()
	if n == 0 || n > uint64(r.Len()/minSiblingBytes) {
		r.Fail()
		return nil
	}
	out := make([]kv.Item, n)
	for i := range out {
		value, flags := r.Bytes(), r.Uvarint()
		out[i] = kv.Item{Value: value, Flags: uint32(flags), Expiry: r.Varint(), CAS: cas}
		out[i].Stale = flags&siblingStale != 0
		out[i].Won = flags&siblingWon != 0
	}
	return out
}

// readResult decodes a result and returns its timestamp, or 0. The value aliases the message.
func readResult(r *wire.Reader, res *kv.Result) (ts timestamp) {
	res.Status = kv.Status(r.U8())
	flags := r.Uvarint()
	if flags&flagError != 0 {
		res.Err = decodeError(string(r.Bytes()), flags)
	}
	res.Item.Value = r.Bytes()
	res.Item.CAS = r.Uvarint()
	flagsAndHold := r.Uvarint()
	res.Item.Flags, res.Hold = uint32(flagsAndHold), uint32(flagsAndHold>>32)
	res.Size = int(r.Uvarint())
	res.Number = r.Uvarint()
	res.Accessed = uint32(r.Uvarint())
	res.Item.Expiry = r.Varint()
	res.ExpiryBefore = r.Varint()
	if flags&flagHasSiblings != 0 {
		res.Siblings = readSiblings(r, res.Item.CAS)
	}
	if flags&flagTimestamp != 0 {
		ts = timestamp(r.Uvarint())
	}
	for _, b := range resultBools(res) {
		*b.field = flags&b.flag != 0
	}
	failed := res.Status == kv.Failed || res.Status == kv.InDoubt
	if res.Status == kv.Unanswered || res.Status > kv.InDoubt || failed != (res.Err != nil) {
		r.Fail()
	}
	return ts
}

// decodeError returns an error with the given text that matches the errors in flags.
func decodeError(text string, flags uint64) error {
	err := errors.New(text)
	if flags&flagFull != 0 {
		err = replica.FullError(text)
	}
	for _, e := range errorFlags {
		if flags&e.flag != 0 {
			err = errcode.Wrap(errcode.Of(e.err), err)
		}
	}
	return err
}
