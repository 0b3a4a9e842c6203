package listing

import (
	"context"
	"fmt"
	"math/bits"
	"math/rand/v2"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// Digests stand for what a bucket held at some moment, slice by slice: while the sum of a slice is
// the same, nobody has changed a key in it. Expiry is no change.
type Digests struct {
	Hashes store.HashRange // the bucket's
	// FenceEpoch is the epoch of the last flush or change of a regime. Under another one nothing
	// needs to be as it was.
	FenceEpoch unkai.Epoch
	// Values are the sums of slices of equal size, in the order of the hashes, as many as a power of
	// two. Where replicas differ it is a random number. None: they have not counted yet.
	Values []uint64
}

// FetchDigests are those of a bucket, of at most 2^level slices, and fewer if there are few keys. Take
// them before the keys are listed: then Changed finds what was changed since that began.
func (l *Lister) FetchDigests(ctx context.Context, b unkai.Bucket, level int) (Digests, error) {
	out, _, err := l.sums(ctx, b, level, BackupID{})
	return out, err
}

// sums also gives who has answered. They note what changes from then on for a copy.
func (l *Lister) sums(ctx context.Context, b unkai.Bucket, level int, c BackupID) (out Digests, p *poll, err error) {
	level = min(max(level, 0), merkle.MaxDepth)
	err = patiently(ctx, func(ctx context.Context) error {
		p = l.poll(bucketrpc.MsgKeyDigests, b, nil, func(bool) []byte { return appendCopy([]byte{byte(level)}, c) })
		if err := p.ask(ctx, false); err != nil {
			return err
		}
		out, err = p.sums()
		return err
	})
	return out, p, err
}

func (p *poll) sums() (Digests, error) {
	space := p.top.Space()
	out := Digests{FenceEpoch: max(p.top.FlushEpoch, p.top.ModeEpoch), Hashes: store.HashRange{First: space.FirstHash(p.bucket), Last: space.LastHash(p.bucket)}}
	for i, reply := range p.replies[:len(p.route.CurrentReplicas())] {
		if !p.heard.Has(i) {
			continue
		}
		in := wire.NewReader(reply)
		of := make([]uint64, in.ListLen(8, 1<<merkle.MaxDepth))
		for i := range of {
			of[i] = in.U64()
		}
		if in.Len() > 0 && in.U8() != 0 {
			p.journals = p.journals.With(i)
		}
		if err := in.Finish(); err != nil || bits.OnesCount(uint(len(of))) > 1 {
			return out, fmt.Errorf("digests of bucket %d: %w", p.bucket, wire.ErrMalformed)
		}
		if len(of) == 0 {
			out.Values = nil
			return out, nil
		}
		if out.Values == nil {
			out.Values = of
			continue
		}
		n := min(len(of), len(out.Values))
		out.Values, of = fold(out.Values, n), fold(of, n)
		for i := range of {
			if of[i] != out.Values[i] {
				out.Values[i] = rand.Uint64()
			}
		}
	}
	return out, nil
}

// fold makes sums those of n slices. A random number makes the sum random.
func fold(of []uint64, n int) []uint64 {
	if len(of) == n {
		return of
	}
	out := make([]uint64, n)
	for i, s := range of {
		out[i*n/len(of)] += s
	}
	return out
}

// ChangedSince are the hashes of all keys that may have changed since earlier sums were taken.
func (s *Digests) ChangedSince(since *Digests) (out []store.HashRange) {
	n := min(len(s.Values), len(since.Values))
	if n == 0 || s.FenceEpoch != since.FenceEpoch || s.Hashes != since.Hashes {
		return []store.HashRange{s.Hashes}
	}
	now, was := fold(s.Values, n), fold(since.Values, n)
	width := s.width(n)
	for i := range now {
		if now[i] == was[i] {
			continue
		}
		r := store.HashRange{First: s.Hashes.First + uint64(i)*width, Last: s.Hashes.First + uint64(i+1)*width - 1}
		if len(out) > 0 && out[len(out)-1].Last+1 == r.First {
			out[len(out)-1].Last = r.Last
		} else {
			out = append(out, r)
		}
	}
	return out
}

// width is how many hashes a slice has, of so many.
func (s *Digests) width(n int) uint64 { return (s.Hashes.Last-s.Hashes.First)/uint64(n) + 1 }

// slice is the one in which a hash is.
func (s *Digests) slice(hash uint64) int {
	return int((hash - s.Hashes.First) / s.width(len(s.Values)))
}

func (l *Lister) serveSums(b unkai.Bucket, in *wire.Reader) ([]byte, error) {
	level, c := int(in.U8()), readCopy(in)
	if err := in.Finish(); err != nil || level > merkle.MaxDepth {
		return nil, wire.ErrMalformed
	}
	sums, known := l.Replica.StartBackup(b, level, c) // none: it is counted anew
	out := wire.AppendU32([]byte{byte(bucketrpc.StatusOK)}, uint32(len(sums)))
	for _, s := range sums {
		out = wire.AppendU64(out, s)
	}
	if known {
		out = append(out, 1)
	}
	return out, l.Replica.Sync()
}
