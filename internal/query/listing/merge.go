package listing

import (
	"bytes"
	"context"
	"fmt"
	"slices"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/register"
	"unkai/internal/replication/bucketrpc"
)

const (
	// maxDiffer is in how many keys replicas may differ before the others are asked, too: one of
	// those that answered may have been away.
	maxDiffer = 64
	// readAtOnce is how many keys are read together; with values, an eighth of that.
	readAtOnce = 64
)

// asked is a question about the keys of a bucket.
type asked struct {
	*poll
	query *unkai.List
	last  uint64 // hash
}

// bucket lists what matches of one bucket, or the first of it.
func (l *Lister) bucket(ctx context.Context, query *unkai.List, q *question) (out part) {
	out.err = patiently(ctx, func(ctx context.Context) (err error) {
		a := asked{query: query, last: q.hashes.Last}
		a.poll = l.poll(bucketrpc.MsgListKeys, l.Topology().Space().Bucket(q.hashes.First), q.prefixes, func(values bool) []byte {
			wanted := byte(0)
			if query.Values {
				wanted = countValues
				if values {
					wanted |= wantValues
				}
			}
			return q.append(nil, wanted)
		})
		out.keys, out.covered, err = a.list(ctx)
		return err
	})
	return out
}

// merged is what some replicas hold together.
type merged struct {
	keys    []unkai.Listed // in order; where there may be nothing, without an item
	unsure  []int          // which of them have to be read
	differ  int            // how many of these because the replicas differ
	covered uint64
}

// list gives the keys that match, and the hash up to which these are all.
func (a *asked) list(ctx context.Context) ([]unkai.Listed, uint64, error) {
	if err := a.ask(ctx, false); err != nil {
		return nil, 0, err
	}
	m, err := a.merge()
	if err == nil && m.differ > maxDiffer && a.next(true) != 0 {
		if err = a.ask(ctx, true); err == nil {
			m, err = a.merge()
		}
	}
	if err == nil {
		err = a.read(&m)
	}
	return m.keys, m.covered, err
}

func (a *asked) merge() (m merged, err error) {
	m.covered = a.last
	var answers []*answer
	for i, reply := range a.replies {
		if !a.heard.Has(i) {
			continue
		}
		r, err := readAnswer(i, reply)
		if err != nil {
			return m, err
		}
		answers, m.covered = append(answers, r), min(m.covered, r.covered)
	}
	for {
		var least *record
		for _, r := range answers {
			if !r.ended && (least == nil || r.now.compare(least) < 0) {
				least = &r.now
			}
		}
		if least == nil || least.hash > m.covered {
			return m, nil
		}
		one := unkai.Listed{Key: least.key, Hash: least.hash}
		there, sure := a.judge(answers, &one)
		if !sure {
			m.unsure = append(m.unsure, len(m.keys))
			if !there {
				m.differ++
			}
		}
		if there || !sure {
			m.keys = append(m.keys, one)
		}
		for _, r := range answers {
			if r.holds(&one) {
				if err := r.next(); err != nil {
					return m, err
				}
			}
		}
	}
}

func (r *record) compare(o *record) int {
	if r.hash != o.hash {
		if r.hash < o.hash {
			return -1
		}
		return 1
	}
	return bytes.Compare(r.key, o.key)
}

// holds reports whether the next record is that of a key.
func (a *answer) holds(one *unkai.Listed) bool {
	return !a.ended && a.now.hash == one.Hash && bytes.Equal(a.now.key, one.Key)
}

// judge says whether a key holds something, and fills that in, if the answers are enough to be
// sure. Where it only seems to have expired it is there, and that is not sure.
func (a *asked) judge(answers []*answer, one *unkai.Listed) (there, sure bool) {
	for _, r := range answers {
		if r.holds(one) && r.now.marks&markDamaged != 0 {
			return false, false
		}
	}
	if a.top.IsEventual(one.Key) {
		return a.judgeAlways(answers, one)
	}
	// Records that were flushed, or are left over from when the key was always writable, say
	// nothing.
	says := func(r *answer) bool {
		return r.holds(one) && r.now.marks&markAlways == 0 && !a.top.IsFlushed(r.now.epoch)
	}
	var last *record
	item := false // where nobody holds one, none was there when this was asked
	for _, r := range answers {
		item = item || says(r) && r.now.marks&markTombstone == 0
		if says(r) && (last == nil || (register.State{Accepted: r.now.sum, Epoch: r.now.epoch}).IsNewerThan(last.epoch, last.sum)) {
			last = &r.now
		}
	}
	if !item {
		return false, true
	}
	var same quorum.Mask
	var from *record
	for _, r := range answers {
		if !says(r) || r.now.sum != last.sum {
			continue
		}
		same = same.With(r.member)
		if from == nil || len(r.now.items) > 0 && r.now.items[0].given {
			from = &r.now
		}
	}
	if !a.route.IsChosen(last.epoch, same) {
		return false, false
	}
	return a.fill(one, from.items)
}

// judgeAlways does so for an always writable key.
func (a *asked) judgeAlways(answers []*answer, one *unkai.Listed) (there, sure bool) {
	var from *record
	equal, empty := true, true
	for _, r := range answers {
		if !r.holds(one) || r.now.marks&markAlways == 0 {
			equal = equal && r.member >= len(a.route.CurrentReplicas()) // others get it in a moment
			continue
		}
		empty = empty && len(r.now.items) == 0
		equal = equal && (from == nil || from.sum == r.now.sum)
		if from == nil || len(r.now.items) > 0 && r.now.items[0].given {
			from = &r.now
		}
	}
	if empty {
		return false, true
	}
	if !equal {
		return false, false
	}
	return a.fill(one, from.items)
}

// fill fills in what a key holds. Whether that has expired is for a read to say: then it is gone for
// everybody, whatever their clocks say.
func (a *asked) fill(one *unkai.Listed, items []item) (there, sure bool) {
	if len(items) == 0 {
		return false, true
	}
	now := a.Now()
	for i := range items {
		if it := &items[i]; it.Expiry != 0 && it.Expiry <= now {
			return true, false
		}
	}
	if a.query.Values && !items[0].given {
		return false, false
	}
	one.Item, one.Size = items[0].Item, items[0].size
	for i := 1; i < len(items) && a.query.Siblings; i++ {
		one.Siblings = append(one.Siblings, items[i].Item)
	}
	return true, true
}

// read reads the keys of which the replicas say different things, and leaves out those that hold
// nothing.
func (a *asked) read(m *merged) error {
	if err := a.ensure(m); err != nil {
		return err
	}
	m.keys = slices.DeleteFunc(m.keys, func(k unkai.Listed) bool { return !k.Item.Exists() })
	return nil
}

// ensure reads these keys as a client would.
func (a *asked) ensure(m *merged) error {
	atOnce := readAtOnce
	if a.query.Values {
		atOnce /= 8
	}
	for part := range slices.Chunk(m.unsure, atOnce) {
		var b unkai.Batch
		for _, i := range part {
			op := b.Add()
			op.Key, op.NoBump, op.NoValue, op.Siblings = m.keys[i].Key, true, !a.query.Values, a.query.Siblings
			op.Kept = a.query.Values
		}
		for len(b.Results) < len(b.Ops) {
			a.RunBatch(&b)
		}
		for i := range b.Results {
			one, r := &m.keys[part[i]], &b.Results[i]
			switch r.Status {
			case unkai.OK:
				one.Item, one.Size, one.Siblings = r.Item, r.Size, r.Siblings
			case unkai.Miss:
			default:
				return fmt.Errorf("cannot read a key whose replicas differ: %w", r.Err)
			}
		}
	}
	return nil
}
