package netclient

import (
	"encoding/base64"
	"fmt"
	"math"
	"slices"
	"strconv"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// This file encodes operations as memcached meta commands: mg (get), ms (set), md (delete) and ma (arithmetic). Their
// flags c, f, t and v request the CAS unique, client flags, expiration time and value. C compares the CAS unique, D is
// the delta, F and T set the client flags and the expiration time, M selects a mode, and b marks a key in base64.
// Unkai adds three flags (docs/reference/PROTOCOL.md). V transfers all of a key's values. U refuses to store a key that
// was deleted since a loss of data. X carries the expiration time that the client has read, so that a compare-and-swap
// does not undo a touch. Inside a V block, X marks a stale value.

// serverInfo is what the handshake of a connection learns about the server.
type serverInfo struct {
	extended bool   // The protocol extensions are enabled
	cluster  uint64 // The cluster's fingerprint, or 0 if unknown
	isNode   bool   // False for a gateway, and if unknown
	// time is the cluster time at readAt in Unix milliseconds, or 0 if unknown. The local wall clock
	// may be wrong, so only the time since readAt is taken from it.
	time   int64
	readAt time.Time
}

// now estimates the cluster time. Without the extensions it can be up to a second behind.
func (s *serverInfo) now() int64 {
	if s.time == 0 {
		return time.Now().UnixMilli()
	}
	return s.time + time.Since(s.readAt).Milliseconds()
}

// readsAllValues reports whether a Get uses the V flag, which returns siblings and index terms. op.Kept means that
// the operation uses the raw value, which includes the explicit index terms.
func (s *serverInfo) readsAllValues(op *kv.Op) bool {
	return s.extended && !op.NoValue && (op.Siblings || op.Kept)
}

// writesAllValues reports whether a write uses the V flag. Only that flag can store siblings (op.Beside), a stale
// value, a counter's total from a backup (op.Restored), or the index terms in the header of a raw value.
func writesAllValues(op *kv.Op) bool {
	return len(op.Beside) > 0 || op.Stale || op.Restored || (op.Kept && terms.HasMagicPrefix(op.Value))
}

var storeModes = [kv.Kinds]string{kv.Add: " ME", kv.Replace: " MR", kv.Append: " MA", kv.Prepend: " MP"}

// appendOp appends the meta command for op.
func (s *serverInfo) appendOp(out []byte, op *kv.Op) []byte {
	isBinary := slices.ContainsFunc(op.Key, func(b byte) bool { return b <= ' ' || b == 0x7f })
	appendKey := func(command string) {
		out = append(out, command...)
		if isBinary {
			out = base64.StdEncoding.AppendEncode(out, op.Key)
		} else {
			out = append(out, op.Key...)
		}
	}
	value := op.Value
	isStore := false
	hasExpiry := op.Retouch
	switch op.Kind {
	case kv.Get:
		appendKey("mg ")
		out = append(out, " c f"...)
		if !op.NoValue {
			out = append(out, " v"...)
		}
		if s.readsAllValues(op) {
			out = append(out, " V"...)
		}
	case kv.Touch:
		appendKey("mg ")
		hasExpiry = true // T is the only flag; one that returns data would require the read permission
	case kv.Delete:
		appendKey("md ")
	case kv.Increment, kv.Decrement:
		appendKey("ma ")
		out = appendNumber(out, " v c D", op.Delta)
		if op.Kind == kv.Decrement {
			out = append(out, " MD"...)
		}
	default:
		appendKey("ms ")
		if writesAllValues(op) {
			value = s.encodeValues(op)
		}
		out = append(appendNumber(out, " ", uint64(len(value))), storeModes[op.Kind]...)
		out = appendNumber(out, " c F", uint64(op.Flags))
		if writesAllValues(op) {
			out = append(out, " V"...)
		}
		isStore = true
		hasExpiry = op.Expiry != 0
	}
	if isBinary {
		out = append(out, " b"...)
	}
	if op.Compare && op.Kind != kv.Get {
		out = appendNumber(out, " C", op.CAS)
	}
	if op.UnlessDeleted && s.extended {
		out = append(out, " U"...)
	}
	if op.DetectTouch && s.extended {
		out = s.appendExpiry(append(out, " X"...), op.ReadExpiry)
	}
	if hasExpiry {
		out = s.appendExpiry(append(out, " T"...), op.Expiry)
	}
	// A write also requests the expiration time, because the namespace's maximum TTL may have shortened it.
	if op.Kind == kv.Get || (isStore && s.extended) {
		out = append(out, " t"...)
	}
	out = append(out, "\r\n"...)
	if isStore {
		out = append(append(out, value...), "\r\n"...)
	}
	return out
}

func appendNumber(out []byte, prefix string, n uint64) []byte {
	return strconv.AppendUint(append(out, prefix...), n, 10)
}

// Boundaries in memcached's exptime, in seconds.
const (
	maxTTLSeconds = 30 * 24 * 60 * 60 // A larger exptime is a Unix time
	// Unkai treats an exptime from here to math.MaxUint32 as expired, because some clients print negative numbers as
	// unsigned. appendExpiry skips that range.
	year2100 = 4102444800
)

// appendExpiry appends an Op.Expiry: a Unix time in milliseconds, or a TTL if it is negative. Without the
// extensions it rounds up to seconds, so that no key expires early.
func (s *serverInfo) appendExpiry(out []byte, expiry int64) []byte {
	switch {
	case expiry == 0:
		return append(out, '0')
	case s.extended && expiry < 0:
		return append(strconv.AppendInt(out, -expiry, 10), "ms"...)
	case s.extended:
		return appendNumber(out, "@", uint64(expiry))
	case expiry < -maxTTLSeconds*1000: // Too long for a TTL; s.now can be a second behind
		expiry = s.now() + 1000 - expiry
	case expiry < 0:
		return strconv.AppendInt(out, (999-expiry)/1000, 10)
	}
	seconds := (expiry-1)/1000 + 1
	switch {
	case seconds <= maxTTLSeconds: // A time in 1970, which would count as a TTL
		seconds = -1
	case seconds >= year2100 && seconds <= math.MaxUint32:
		seconds = math.MaxUint32 + 1
	}
	return strconv.AppendInt(out, seconds, 10)
}

// encodeValues returns the data block of ms with the V flag.
func (s *serverInfo) encodeValues(op *kv.Op) []byte {
	first := kv.Item{Value: op.Value, Flags: op.Flags, Expiry: op.Expiry, Stale: op.Stale}
	var block []byte
	for i, it := range slices.Concat([]kv.Item{first}, op.Beside) {
		explicit, value := []byte(nil), it.Value
		if i > 0 || op.Kept { // The siblings in op.Beside are always raw values
			explicit, value = terms.SplitRawValue(it.Value)
		}
		block = s.appendExpiry(fmt.Appendf(block, "%d %d ", len(explicit)+len(value), it.Flags), it.Expiry)
		if len(explicit) > 0 {
			block = appendNumber(block, " ", uint64(len(explicit)))
		}
		if it.Stale {
			block = append(block, " X"...)
		}
		block = fmt.Appendf(block, "\r\n%s%s\r\n", explicit, value)
	}
	return block
}
