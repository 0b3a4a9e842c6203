package loader

import (
	"encoding/base64"
	"fmt"
	"strconv"

	"unkai/internal/core/terms"
	"unkai/internal/migrate/records"
)

// batch is a group of requests that are pipelined together.
type batch struct {
	bytes []byte
	items []request
	keys  map[uint64]struct{} // hashes of the keys in it
}

// request describes one record that is encoded in a batch.
type request struct {
	from, to       int // Range in batch.bytes
	size           int // Total size of the key and values
	keyFrom        int
	keyTo          int
	base64Key      bool
	expiry         int64 // in milliseconds since 1970; 0: never
	inDoubt        bool  // An earlier attempt may have stored the record
	valueCount     int   // 0 if the key has no siblings
	termsDropped   bool  // the server cannot store the record's index terms
	expiryExtended bool  // an expiration time was moved to afterGap
}

// The text protocol has no way to write the seconds from gapStart (the year 2100) up to afterGap
// (February 2106): Unkai reads them as negative 32-bit numbers.
const (
	gapStart = 4102444800
	afterGap = 1 << 32
)

// addRecord encodes as much of a record as the server supports.
func (b *batch) addRecord(r *records.Record, overwrite bool, support serverSupport) {
	req := request{from: len(b.bytes), size: len(r.Key) + len(r.Value), expiry: r.Expiry}
	if len(r.Siblings) > 0 {
		req.valueCount = 1 + len(r.Siblings)
	}
	explicitTerms, value := terms.SplitRawValue(r.Value)
	req.termsDropped, req.expiryExtended = len(explicitTerms) > 0, isInExpiryGap(r.Expiry)
	for i := range r.Siblings {
		explicitTerms, _ := terms.SplitRawValue(r.Siblings[i].Value)
		req.termsDropped = req.termsDropped || len(explicitTerms) > 0
		req.expiryExtended = req.expiryExtended || isInExpiryGap(r.Siblings[i].Expiry)
	}
	req.termsDropped = req.termsDropped && support != supportTerms
	multiValue := support > supportOneValue
	if multiValue {
		value = encodeValues(r, support == supportTerms)
		neverExpires := r.Expiry == 0
		for i := range r.Siblings {
			req.size += len(r.Siblings[i].Value)
			if req.expiry = max(req.expiry, r.Siblings[i].Expiry); r.Siblings[i].Expiry == 0 {
				neverExpires = true
			}
		}
		if neverExpires {
			req.expiry = 0
		}
	}
	out := b.bytes
	out = append(out, "ms "...)
	req.keyFrom = len(out)
	if req.base64Key = needsBase64(r.Key); req.base64Key {
		out = base64.StdEncoding.AppendEncode(out, r.Key)
	} else {
		out = append(out, r.Key...)
	}
	req.keyTo = len(out)
	out = strconv.AppendInt(append(out, ' '), int64(len(value)), 10)
	if req.base64Key {
		out = append(out, " b"...)
	}
	if multiValue {
		out = append(out, " V"...)
	} else {
		if r.Flags != 0 {
			out = strconv.AppendUint(append(out, " F"...), uint64(r.Flags), 10)
		}
		if r.Expiry != 0 {
			out = strconv.AppendInt(append(out, " T"...), wireSeconds(r.Expiry), 10)
		}
	}
	if !overwrite {
		out = append(out, " ME"...)
	}
	out = append(append(append(out, "\r\n"...), value...), "\r\n"...)
	req.to = len(out)
	b.bytes, b.items = out, append(b.items, req)
}

// wireSeconds converts an expiration time to the protocol's seconds, rounding up.
func wireSeconds(expiry int64) int64 {
	switch seconds := (expiry-1)/1000 + 1; {
	case expiry == 0:
		return 0
	case isInExpiryGap(expiry):
		return afterGap
	case seconds == gapStart: // a popular way to write "never"
		return gapStart - 1
	default:
		return seconds
	}
}

func isInExpiryGap(expiry int64) bool { return expiry > gapStart*1000 && expiry <= (afterGap-1)*1000 }

// encodeValues encodes all values of a key, and optionally their index terms, for ms with the flag
// V.
func encodeValues(r *records.Record, withTerms bool) (out []byte) {
	for i := -1; i < len(r.Siblings); i++ {
		it := &r.Item
		if i >= 0 {
			it = &r.Siblings[i]
		}
		explicitTerms, value := terms.SplitRawValue(it.Value)
		if !withTerms {
			explicitTerms = nil
		}
		out = fmt.Appendf(out, "%d %d %d", len(explicitTerms)+len(value), it.Flags, wireSeconds(it.Expiry))
		if len(explicitTerms) > 0 {
			out = fmt.Appendf(out, " %d", len(explicitTerms))
		}
		out = append(append(append(append(out, "\r\n"...), explicitTerms...), value...), "\r\n"...)
	}
	return out
}

func (b *batch) decodeKey(req *request) []byte {
	key := b.bytes[req.keyFrom:req.keyTo]
	if req.base64Key {
		key, _ = base64.StdEncoding.AppendDecode(nil, key) // Cannot fail: addRecord encoded it
	}
	return key
}

// dropExpired removes the expired records and returns their number.
func (b *batch) dropExpired(clock ServerClock) int {
	keep := b.items[:0]
	for _, req := range b.items {
		if !clock.hasExpired(req.expiry) {
			keep = append(keep, req)
		}
	}
	n := len(b.items) - len(keep)
	b.items = keep
	return n
}

func (b *batch) reset() {
	b.items = b.items[:0]
	clear(b.keys)
	if cap(b.bytes) > 4*maxBatchBytes {
		b.bytes = nil
	}
	b.bytes = b.bytes[:0]
}
