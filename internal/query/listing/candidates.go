package listing

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// Indexes are those of this node.
type Indexes interface {
	// IsBuilt reports whether all that this node holds is found by an index.
	IsBuilt(number uint32) bool
	// Candidates is store.Engine's.
	Candidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error]
}

const (
	// maxHashes is how many hashes of a condition are held at once.
	maxHashes = 1 << 16
	// entriesPerKey is how many entries of an index are read in the time of a key in a list.
	entriesPerKey = 8
	// entrySize is how many bytes one is, about.
	entrySize = 64
	// nameAtOnce is how many keys are looked for together.
	nameAtOnce = 1024
	// nameFor is how long that takes, about: who asks has little more time.
	nameFor = time.Second
)

// serveFind names the keys that may be asked for of all buckets that this node holds.
func (l *Lister) serveFind(in *wire.Reader) ([]byte, error) {
	q, err := readRequest(in)
	if err != nil {
		return nil, err
	}
	defer l.scanning.Add(-1)
	if l.scanning.Add(1) > maxScans {
		return nil, errScans
	}
	if !l.built(&q) {
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	top := l.Topology()
	h, read, err := l.gather(&q)
	if err != nil {
		return nil, fmt.Errorf("read an index: %w", err)
	}
	if !l.built(&q) { // it was dropped meanwhile
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	a := response{epoch: top.Epoch, covered: h.covered, many: h.many}
	if !h.many {
		n := naming{request: &q, response: &a}
		if err := l.name(&n, h.hashes); err != nil {
			return nil, err
		}
		read += n.read
	}
	now := l.Topology() // of what has moved meanwhile some may have been dropped
	for b := range now.Buckets {
		if now.Route(unkai.Bucket(b)).Epoch > q.epoch {
			a.lacks = append(a.lacks, unkai.Bucket(b))
		}
	}
	slices.Sort(a.lacks)
	a.lacks = slices.Compact(a.lacks)
	if read > maxReadBytes {
		ctx, cancel := context.WithTimeout(context.Background(), maxYield)
		defer cancel()
		_ = l.WaitForThrottle(ctx, read) // who comes next waits the longer
	}
	return a.append([]byte{byte(bucketrpc.StatusOK)}), nil
}

// built reports whether all that is asked for can be found here.
func (l *Lister) built(q *request) bool {
	return l.Indexes != nil && !slices.ContainsFunc(q.conditions, func(c wanted) bool { return !l.Indexes.IsBuilt(c.index) })
}

// gather gives the hashes of the keys that may fulfil all conditions, and how many bytes were read
// for that. The condition that few fulfil decides up to where: others are looked at if they tell as
// much, and else when the keys are read.
func (l *Lister) gather(q *request) (best gathered, read int, err error) {
	most := min(max(q.limit, nameAtOnce), maxHashes)
	if len(q.conditions) > 1 {
		most = maxHashes
	}
	all := make([]gathered, len(q.conditions))
	best.many = true
	for i := range all {
		h := &all[i]
		*h = gathered{covered: q.last, most: most, worth: l.worth(q.limit)}
		if err := h.gather(l.Indexes, &q.conditions[i], q.first); err != nil {
			return best, read, err
		}
		read += h.entries * entrySize
		if !h.many && (best.many || h.covered > best.covered) {
			best = *h
		}
	}
	for i := range all {
		if h := &all[i]; !h.many && h.covered >= best.covered {
			best.hashes = both(best.hashes, h.hashes)
		}
	}
	return best, read, nil
}

// worth is how many entries of a range are read for a page of keys. All of them are read again for the next
// page. So with more of them it costs less to read all keys in their order, of which many are asked for.
func (l *Lister) worth(limit int) int {
	all := float64(l.Replica.StoreStats().Items)
	return max(nameAtOnce, int(math.Sqrt(entriesPerKey*all*float64(limit))))
}

// both are the numbers that are in each of two ascending lists.
func both(a, b []uint64) []uint64 {
	var out []uint64
	for i, j := 0, 0; i < len(a) && j < len(b); {
		switch {
		case a[i] < b[j]:
			i++
		case a[i] > b[j]:
			j++
		default:
			out = append(out, a[i])
			i, j = i+1, j+1
		}
	}
	return out
}

// gathered are the hashes of keys that may fulfil a condition, in order, up to one.
type gathered struct {
	hashes  []uint64
	covered uint64
	most    int
	worth   int // entries that are read for a range
	entries int // that were read
	many    bool
}

func (h *gathered) gather(x Indexes, c *wanted, first uint64) error {
	for _, r := range c.terms {
		from, last := store.Term{Index: c.index, Value: r.First}, store.Term{Index: c.index, Value: r.Last}
		at := store.Candidate{Term: from}
		if from == last { // those of one term are in the order of hashes
			at.Hash = first
		}
		for e, err := range x.Candidates(at, last) {
			if err != nil {
				return err
			}
			if h.entries++; from == last && e.Hash > h.covered {
				break
			}
			if h.add(first, e.Hash); from != last && h.entries > h.worth {
				h.many = true
				return nil
			}
		}
	}
	h.settle()
	return nil
}

// add adds a hash if it is wanted. With twice as many as there may be the last ones go.
func (h *gathered) add(first, hash uint64) {
	if hash < first || hash > h.covered {
		return
	}
	if h.hashes = append(h.hashes, hash); len(h.hashes) >= 2*h.most {
		h.settle()
	}
}

func (h *gathered) settle() {
	slices.Sort(h.hashes)
	if h.hashes = slices.Compact(h.hashes); len(h.hashes) > h.most {
		h.covered = h.hashes[h.most] - 1
		h.hashes = h.hashes[:h.most]
	}
}

// naming names keys.
type naming struct {
	*request
	*response
	size  int // of the names
	read  int // bytes
	at    uint64
	ended bool
}

// name names the keys that have these hashes, those of a bucket at least.
func (l *Lister) name(n *naming, hashes []uint64) error {
	space, top, began := l.Topology().Space(), l.Topology(), time.Now()
	for all := len(hashes); len(hashes) > 0 && !n.ended; {
		if len(hashes) < all && time.Since(began) > nameFor {
			n.covered = hashes[0] - 1
			return nil
		}
		b := space.Bucket(hashes[0])
		var ranges []store.HashRange
		for len(hashes) > 0 && len(ranges) < nameAtOnce && space.Bucket(hashes[0]) == b {
			ranges = append(ranges, store.HashRange{First: hashes[0], Last: hashes[0]})
			hashes = hashes[1:]
		}
		if !slices.Contains(top.Route(b).Members, l.Self) {
			continue // it is left over
		}
		err := l.Replica.ScanRanges(b, ranges, n.add)
		if errors.Is(err, store.ErrCorrupt) { // whatever that was, others have to tell
			n.lacks = append(n.lacks, b)
			continue
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// add names a key. It ends where the answer is full: before the next hash.
func (n *naming) add(e *store.Entry, damaged bool) bool {
	full := len(n.keys) >= n.limit || n.size >= n.bytes || n.read >= maxScanned
	if !damaged && full && e.Hash != n.at { // damaged ones may come in any order
		n.covered, n.ended = e.Hash-1, true
		return false
	}
	size := len(e.Key) + e.Record.Len()
	n.read += size
	if !damaged {
		n.at = e.Hash
	}
	if matches(e.Key, n.prefixes) {
		n.keys = append(n.keys, candidate{hash: e.Hash, size: size, key: slices.Clone(e.Key)})
		n.size += len(e.Key) + perKey
	}
	return true
}
