package store

import (
	"fmt"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// This file converts the [causal.Record] of an always-writable key. Engines store it as an ordinary Record. Item is
// the winning version, Promise holds a digest of all versions, and CausalMeta encodes the rest.

// EncodeCausal converts a causal record to a store record, whose value and CausalMeta may alias the
// returned buffer.
func EncodeCausal(r *causal.Record, buf []byte) (Record, []byte) {
	if len(r.Versions) == 0 {
		return Record{}, buf
	}
	h := r.Head()
	start := len(buf)
	buf = r.AppendCausalMeta(buf, &h)
	return Record{
		Ballot: h.Ballot, Promise: kv.Ballot(h.Digest), Epoch: h.Epoch, Tombstone: h.Tombstone,
		Item: h.Item, CausalMeta: buf[start:len(buf):len(buf)],
	}, buf
}

// DecodeCausal is the inverse of EncodeCausal. It returns an empty record if r is left over from
// when the key was strong.
func DecodeCausal(r *Record) (causal.Record, error) {
	if len(r.CausalMeta) == 0 {
		return causal.Record{}, nil
	}
	decoded, err := causal.Decode(causal.Head{
		Ballot: r.Ballot, Digest: uint64(r.Promise), Epoch: r.Epoch, Tombstone: r.Tombstone, Item: r.Item,
	}, r.CausalMeta)
	if err != nil {
		return decoded, fmt.Errorf("%w: %w", ErrCorrupt, err)
	}
	return decoded, nil
}
