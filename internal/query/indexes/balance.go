package indexes

import (
	"context"
	"errors"
	"fmt"
	"math/bits"
	"slices"

	"unkai"
	"unkai/internal/store"
)

// balance finds the keys that may have outdated entries by reading all records and all entries once,
// each in their order: to look up the record of each entry takes many times as long on a disk.
//
// For some bits of a key's hash it has the checksums of the terms that records have, less those of
// the entries. Where that is not zero something differs. What is written meanwhile adds suspects, and
// two differences that cancel leave entries that cost a read: neither is wrong.
type balance []uint16

// maxBalance is for how many parts of the hashes one has a sum.
const maxBalance = 1 << 22

func (s balance) of(hash uint64) *uint16 { return &s[hash%uint64(len(s))] }

func checksum(t *store.Term, hash uint64) uint16 {
	e := t.Entry(hash)
	return uint16(e.Checksum()) | 1 // one alone never cancels
}

// suspects says of which hashes entries may be outdated, where nobody has noted that.
func (k *Maintainer) suspects(ctx context.Context, ready set) (func(hash uint64) bool, error) {
	top, stats := k.Topology(), k.Engine.Stats()
	space := top.Space()
	// The entries of buckets that have left are suspects anyway, and would spoil all sums.
	held := make([]bool, top.Buckets)
	for b := range held {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		for _, err := range k.Engine.Scan(unkai.Bucket(b)) {
			if err != nil && !errors.Is(err, store.ErrCorrupt) {
				return nil, fmt.Errorf("scan bucket %d: %w", b, err)
			}
			held[b] = true
			break
		}
	}
	sums := make(balance, min(maxBalance, 4<<bits.Len64(uint64(max(stats.Items, 0)))))
	entries := int64(0)
	err := k.eachEntry(ctx, ready, func(c store.Candidate) {
		if held[space.Bucket(c.Hash)] {
			entries++
			*sums.of(c.Hash) -= checksum(&c.Term, c.Hash)
		}
	}, nil)
	if err != nil {
		return nil, err
	}
	if entries*(int64(k.SeekCost)+stats.Bytes/max(stats.Items, 1)) <= scanned(&stats) {
		return func(uint64) bool { return true }, nil // it costs less to look up so few
	}
	for i := range held {
		if !held[i] {
			continue
		}
		b := unkai.Bucket(i)
		for r, bytes := range k.slices(top, b) {
			if err := sums.addRecords(k.Engine, ready, b, r); err != nil {
				return nil, fmt.Errorf("scan bucket %d: %w", b, err)
			}
			if err := k.yield(ctx, bytes); err != nil {
				return nil, err
			}
		}
	}
	return func(hash uint64) bool { return !held[space.Bucket(hash)] || *sums.of(hash) != 0 }, nil
}

func (s balance) addRecords(engine store.Engine, ready set, b unkai.Bucket, r store.HashRange) error {
	var terms []store.Term
	for e, err := range store.ScanRanges(engine, b, []store.HashRange{r}) {
		if errors.Is(err, store.ErrCorrupt) {
			continue // so its entries are suspects
		} else if err != nil {
			return err
		}
		terms = ready.terms(terms[:0], e)
		for i := range terms {
			if !slices.Contains(terms[:i], terms[i]) { // it has one entry however often it is there
				*s.of(e.Hash) += checksum(&terms[i], e.Hash)
			}
		}
	}
	return nil
}
