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
	items []sent
	keys  map[uint64]struct{} // hashes of the keys in it
}

// sent is one record, encoded as a request.
type sent struct {
	from, to int // in the bytes of the batch
	size     int // of key and value
	keyFrom  int
	keyTo    int
	encoded  bool  // the key is in base64
	expiry   int64 // in milliseconds since 1970; 0: never
	doubt    bool  // it may have been stored by an earlier request
	several  int   // number of values, if the key has siblings
	noTerms  bool  // the server cannot store the record's index terms
	extended bool  // an expiration time was moved to afterGap
}

// The text protocol has no way to write the seconds from gapStart (the year 2100) up to afterGap
// (February 2106): Unkai reads them as negative 32-bit numbers.
const (
	gapStart = 4102444800
	afterGap = 1 << 32
)

// add encodes as much of a record as the server supports.
func (b *batch) add(r *records.Record, overwrite bool, takes support) {
	s := sent{from: len(b.bytes), size: len(r.Key) + len(r.Value), expiry: r.Expiry}
	if len(r.Siblings) > 0 {
		s.several = 1 + len(r.Siblings)
	}
	given, value := terms.SplitRawValue(r.Value)
	s.noTerms, s.extended = len(given) > 0, inGap(r.Expiry)
	for i := range r.Siblings {
		given, _ := terms.SplitRawValue(r.Siblings[i].Value)
		s.noTerms = s.noTerms || len(given) > 0
		s.extended = s.extended || inGap(r.Siblings[i].Expiry)
	}
	s.noTerms = s.noTerms && takes != givenTerms
	several := takes > oneValue
	if several {
		value = block(r, takes == givenTerms)
		never := r.Expiry == 0
		for i := range r.Siblings {
			s.size += len(r.Siblings[i].Value)
			if s.expiry = max(s.expiry, r.Siblings[i].Expiry); r.Siblings[i].Expiry == 0 {
				never = true
			}
		}
		if never {
			s.expiry = 0
		}
	}
	out := b.bytes
	out = append(out, "ms "...)
	s.keyFrom = len(out)
	if s.encoded = needsBase64(r.Key); s.encoded {
		out = base64.StdEncoding.AppendEncode(out, r.Key)
	} else {
		out = append(out, r.Key...)
	}
	s.keyTo = len(out)
	out = strconv.AppendInt(append(out, ' '), int64(len(value)), 10)
	if s.encoded {
		out = append(out, " b"...)
	}
	if several {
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
	s.to = len(out)
	b.bytes, b.items = out, append(b.items, s)
}

// wireSeconds converts an expiration time to the protocol's seconds, rounding up.
func wireSeconds(expiry int64) int64 {
	switch seconds := (expiry-1)/1000 + 1; {
	case expiry == 0:
		return 0
	case inGap(expiry):
		return afterGap
	case seconds == gapStart: // a popular way to write "never"
		return gapStart - 1
	default:
		return seconds
	}
}

func inGap(expiry int64) bool { return expiry > gapStart*1000 && expiry <= (afterGap-1)*1000 }

// block encodes all values of a key, and optionally their index terms, for ms with the flag V.
func block(r *records.Record, withTerms bool) (out []byte) {
	for i := -1; i < len(r.Siblings); i++ {
		it := &r.Item
		if i >= 0 {
			it = &r.Siblings[i]
		}
		given, value := terms.SplitRawValue(it.Value)
		if !withTerms {
			given = nil
		}
		out = fmt.Appendf(out, "%d %d %d", len(given)+len(value), it.Flags, wireSeconds(it.Expiry))
		if len(given) > 0 {
			out = fmt.Appendf(out, " %d", len(given))
		}
		out = append(append(append(append(out, "\r\n"...), given...), value...), "\r\n"...)
	}
	return out
}

func (b *batch) key(s *sent) []byte {
	key := b.bytes[s.keyFrom:s.keyTo]
	if s.encoded {
		key, _ = base64.StdEncoding.AppendDecode(nil, key) // as it was encoded here
	}
	return key
}

// dropExpired removes the expired records and returns their number.
func (b *batch) dropExpired(clock ServerClock) int {
	keep := b.items[:0]
	for _, s := range b.items {
		if !clock.expired(s.expiry) {
			keep = append(keep, s)
		}
	}
	n := len(b.items) - len(keep)
	b.items = keep
	return n
}

func (b *batch) reset() {
	b.items = b.items[:0]
	clear(b.keys)
	if cap(b.bytes) > 4*batchBytes {
		b.bytes = nil
	}
	b.bytes = b.bytes[:0]
}
