package listing

import (
	"context"
	"fmt"
	"math/bits"
	"math/rand/v2"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
	"unkai/internal/node/exchange"
	"unkai/internal/store"
)

// Sums stand for what a bucket held at some moment, slice by slice: while the sum of a slice is
// the same, nobody has changed a key in it. Expiry is no change.
type Sums struct {
	Hashes store.Range // the bucket's
	// Fence is the epoch of the last flush or change of a regime. Under another one nothing
	// needs to be as it was.
	Fence unkai.Epoch
	// Of are the sums of slices of equal size, in the order of the hashes, as many as a power of
	// two. Where replicas differ it is a random number. None: they have not counted yet.
	Of []uint64
}

// Sums are those of a bucket, of at most 2^level slices, and fewer if there are few keys. Take
// them before the keys are listed: then Changed finds what was changed since that began.
func (l *Lister) Sums(ctx context.Context, b unkai.Bucket, level int) (Sums, error) {
	out, _, err := l.sums(ctx, b, level, Copy{})
	return out, err
}

// sums also gives who has answered. They note what changes from then on for a copy.
func (l *Lister) sums(ctx context.Context, b unkai.Bucket, level int, c Copy) (out Sums, p *poll, err error) {
	level = min(max(level, 0), merkle.MaxDepth)
	err = patiently(ctx, func(ctx context.Context) error {
		p = l.poll(exchange.AskKeySums, b, nil, func(bool) []byte { return appendCopy([]byte{byte(level)}, c) })
		if err := p.ask(ctx, false); err != nil {
			return err
		}
		out, err = p.sums()
		return err
	})
	return out, p, err
}

func (p *poll) sums() (Sums, error) {
	space := p.top.Space()
	out := Sums{Fence: max(p.top.Flushed, p.top.Regimes), Hashes: store.Range{First: space.First(p.bucket), Last: space.Last(p.bucket)}}
	for i, reply := range p.replies[:len(p.route.Present())] {
		if !p.heard.Has(i) {
			continue
		}
		in := wire.Read(reply)
		of := make([]uint64, in.List(8, 1<<merkle.MaxDepth))
		for i := range of {
			of[i] = in.U64()
		}
		if in.Len() > 0 && in.U8() != 0 {
			p.journals = p.journals.With(i)
		}
		if err := in.End(); err != nil || bits.OnesCount(uint(len(of))) > 1 {
			return out, fmt.Errorf("digests of bucket %d: %w", p.bucket, wire.ErrMalformed)
		}
		if len(of) == 0 {
			out.Of = nil
			return out, nil
		}
		if out.Of == nil {
			out.Of = of
			continue
		}
		n := min(len(of), len(out.Of))
		out.Of, of = fold(out.Of, n), fold(of, n)
		for i := range of {
			if of[i] != out.Of[i] {
				out.Of[i] = rand.Uint64()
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

// Changed are the hashes of all keys that may have changed since earlier sums were taken.
func (s *Sums) Changed(since *Sums) (out []store.Range) {
	n := min(len(s.Of), len(since.Of))
	if n == 0 || s.Fence != since.Fence || s.Hashes != since.Hashes {
		return []store.Range{s.Hashes}
	}
	now, was := fold(s.Of, n), fold(since.Of, n)
	width := s.width(n)
	for i := range now {
		if now[i] == was[i] {
			continue
		}
		r := store.Range{First: s.Hashes.First + uint64(i)*width, Last: s.Hashes.First + uint64(i+1)*width - 1}
		if len(out) > 0 && out[len(out)-1].Last+1 == r.First {
			out[len(out)-1].Last = r.Last
		} else {
			out = append(out, r)
		}
	}
	return out
}

// width is how many hashes a slice has, of so many.
func (s *Sums) width(n int) uint64 { return (s.Hashes.Last-s.Hashes.First)/uint64(n) + 1 }

// slice is the one in which a hash is.
func (s *Sums) slice(hash uint64) int { return int((hash - s.Hashes.First) / s.width(len(s.Of))) }

func (l *Lister) serveSums(b unkai.Bucket, in *wire.Reader) ([]byte, error) {
	level, c := int(in.U8()), readCopy(in)
	if err := in.End(); err != nil || level > merkle.MaxDepth {
		return nil, wire.ErrMalformed
	}
	sums, known := l.Replica.Copied(b, level, c) // none: it is counted anew
	out := wire.AppendU32([]byte{byte(exchange.StateOK)}, uint32(len(sums)))
	for _, s := range sums {
		out = wire.AppendU64(out, s)
	}
	if known {
		out = append(out, 1)
	}
	return out, l.Replica.Durable()
}
