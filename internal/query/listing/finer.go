package listing

import (
	"context"
	"math/rand/v2"
	"slices"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// finer is how often the slices of the replicas' trees are halved once more. A slice then has one
// or two keys: so little is listed again because of a neighbour that has changed.
const finer = 2

// BucketDiff is what a bucket holds beside earlier sums.
type BucketDiff struct {
	Digests
	ChangedRanges []store.HashRange // as Sums.Changed gives them
	// Keys are all that these ranges have, if they are Known. Else they have to be listed.
	Keys    []unkai.Listed
	HasKeys bool
	// ChangedKeys are keys that have changed beside these ranges; nil: none.
	ChangedKeys *ChangedKeys
}

// DiffBucket counts finer sums than the replicas keep: what has changed since earlier ones from one
// replica's records, and the rest is taken from these. Where all replicas say that they hold the
// same, these records are also what a list would give, if they fit into so many bytes. That may
// take long, and alive is called again and again meanwhile. Where a replica has noted what a copy
// lacks, and that adds up to what all say now, no other records are read.
func (l *Lister) DiffBucket(ctx context.Context, b unkai.Bucket, was *Digests, c BackupID, room int, alive func() error) (BucketDiff, error) {
	if l.Topology().FeatureLevel() < journalLevel {
		c = BackupID{}
	}
	now, p, err := l.sums(ctx, b, merkle.MaxDepth-finer, c)
	if err != nil || len(now.Values) == 0 {
		return BucketDiff{Digests: now, ChangedRanges: now.ChangedSince(was)}, err
	}
	r := recount{asked: asked{poll: p, query: &unkai.List{Values: true, Siblings: true}}, now: Digests{Hashes: now.Hashes, FenceEpoch: now.FenceEpoch, Values: make([]uint64, len(now.Values)<<finer)}, room: room}
	ranges := []store.HashRange{now.Hashes}
	var apart *ChangedKeys
	before := *was
	if len(was.Values) == len(r.now.Values) {
		if p.journals != 0 && was.FenceEpoch == now.FenceEpoch {
			if apart, err = p.apart(ctx, c, room); err == nil {
				before.Values = slices.Clone(was.Values)
				apart.add(&before)
			}
		}
		ranges = now.ChangedSince(&before)
		copy(r.now.Values, before.Values)
		for _, c := range ranges {
			i, end := r.now.slice(c.First), r.now.slice(c.Last)+1
			copy(before.Values[i:end], was.Values[i:end])
			clear(r.now.Values[i:end])
		}
	}
	known := true
	for some := range slices.Chunk(ranges, unkai.MaxOnly) {
		if err := alive(); err != nil {
			return BucketDiff{}, err
		}
		if r.count(ctx, some, alive) != nil {
			break // what is missing does not add up
		}
	}
	// One replica may lack something, or have changed meanwhile: its sums count where they add up to
	// what all have said. Elsewhere all is listed again the next time.
	for i, sum := range fold(r.now.Values, len(now.Values)) {
		for k := i << finer; sum != now.Values[i] && k < (i+1)<<finer; k++ {
			r.now.Values[k], known = rand.Uint64(), false
		}
	}
	out := BucketDiff{Digests: r.now, ChangedRanges: r.now.ChangedSince(&before)}
	if apart != nil {
		apart.told, out.ChangedKeys = out.ChangedRanges, apart
	}
	if known && !r.partly && len(r.found.unsure) <= maxDiffer && r.read(&r.found) == nil {
		out.Keys, out.HasKeys = r.found.keys, true
	}
	return out, nil
}

// recount counts slices of a bucket anew, and keeps what they hold.
type recount struct {
	asked  // for sums
	now    Digests
	room   int // left for what they hold, in bytes
	partly bool
	found  merged
}

// count reads what one replica holds in some ranges.
func (r *recount) count(ctx context.Context, ranges []store.HashRange, alive func() error) error {
	var same []*answer // as if all whose sums are known had said what one says
	for i := range r.route.CurrentReplicas() {
		if r.heard.Has(i) {
			same = append(same, &answer{member: i})
		}
	}
	last := ranges[len(ranges)-1].Last
	for first := ranges[0].First; ; {
		q, wanted := question{hashes: store.HashRange{First: first, Last: last}, only: clip(ranges, first, last), limit: maxLimit, bytes: maxBytes}, byte(0)
		if r.room > 0 {
			q.bytes, wanted = min(r.room, maxBytes), wantValues|countValues
		}
		r.partly = r.partly || wanted == 0
		p := r.Lister.poll(bucketrpc.MsgListKeys, r.bucket, nil, func(bool) []byte { return q.append(nil, wanted) })
		from := p.nearest(p.next(false))
		if from < 0 {
			return errSilent
		}
		reply, err := p.one(ctx, p.route.Members[from], false)
		if err != nil {
			return err
		}
		r.room -= len(reply)
		a, err := readAnswer(from, reply)
		for ; err == nil && !a.ended; err = a.next() {
			r.now.Values[r.now.slice(a.now.hash)] += merkle.RecordDigest(a.now.hash, a.now.sum)
			if !r.partly {
				r.keep(&a.now, same)
			}
		}
		if err != nil || a.covered >= last {
			return err
		}
		if err := alive(); err != nil {
			return err
		}
		first = a.covered + 1
	}
}

// keep keeps a record that all hold, unless it says that there is nothing.
func (r *recount) keep(rec *record, all []*answer) {
	for _, a := range all {
		a.now = *rec
	}
	one := unkai.Listed{Key: rec.key, Hash: rec.hash}
	there, sure := r.judge(all, &one)
	if !sure {
		r.found.unsure = append(r.found.unsure, len(r.found.keys))
	}
	if there || !sure {
		r.found.keys = append(r.found.keys, one)
	}
}

// clip is what of some ranges lies within a first and a last hash.
func clip(ranges []store.HashRange, first, last uint64) (out []store.HashRange) {
	for _, r := range ranges {
		if r = (store.HashRange{First: max(r.First, first), Last: min(r.Last, last)}); r.First <= r.Last {
			out = append(out, r)
		}
	}
	return out
}
