package listing

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"unkai"
)

const (
	// enough keys say within 2 % how many there are.
	enough = 10_000
	// countTime is after how long a count ends with what it has.
	countTime = 4 * time.Second
)

// EstimateCount says about how many keys begin with one of some prefixes. Hashes spread keys evenly, so
// a part of the hashes says how many there are in all: it counts from anywhere on until it has
// enough.
func (l *Lister) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	until, start := time.Now().Add(countTime), rand.Uint64()|2
	q := unkai.List{First: start, Prefixes: prefixes}
	n, end := int64(0), false // end: the last hash was passed
	for {
		p, err := l.ListPage(ctx, &q)
		if err != nil {
			return unkai.Count{}, err
		}
		n += int64(len(p.Keys))
		switch {
		case p.Done && end:
			return unkai.Count{Keys: n}, nil
		case p.Done:
			q.First, q.Last, end = 0, start-1, true
		default:
			q.First = p.Next
		}
		if n >= enough || time.Now().After(until) {
			return estimate(n, float64(q.First-start)/math.Pow(2, 64)), nil
		}
	}
}

// estimate is what n keys in a part of the hashes say of all.
func estimate(n int64, part float64) unkai.Count {
	off := 2 * math.Sqrt(float64(n+1)*(1-part)) / part
	return unkai.Count{Keys: int64(math.Round(float64(n) / part)), Within: int64(math.Ceil(off))}
}
