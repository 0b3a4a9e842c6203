package listing

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"unkai"
)

const (
	// sampleSize keys give an estimate that is accurate to 2%.
	sampleSize = 10_000
	// countTimeout is the time after which an estimate uses the sample that it has.
	// A rare prefix would otherwise need a scan of all keys. A smaller sample widens the reported margin.
	countTimeout = 4 * time.Second
)

// EstimateCount estimates how many keys start with one of the prefixes. Hashes are uniform, so it
// lists a sample from a random hash on and extrapolates. The count is exact if the sample covers
// all hashes.
func (l *Lister) EstimateCount(ctx context.Context, prefixes [][]byte) (unkai.Count, error) {
	deadline := time.Now().Add(countTimeout)
	start := rand.Uint64() | 2 // At least 2, because start-1 becomes q.Last, where 0 means no bound
	q := unkai.List{First: start, Prefixes: prefixes, KeysOnly: true}
	n, wrapped := int64(0), false // wrapped is set once the scan has passed the last hash
	for {
		p, err := l.ListPage(ctx, &q)
		if err != nil {
			return unkai.Count{}, err
		}
		n += int64(len(p.Keys))
		switch {
		case p.Done && wrapped:
			return unkai.Count{Keys: n}, nil
		case p.Done:
			q.First, q.Last = 0, start-1
			wrapped = true
		default:
			q.First = p.Next
		}
		if n >= sampleSize || time.Now().After(deadline) {
			return extrapolateCount(n, float64(q.First-start)/math.Pow(2, 64)), nil
		}
	}
}

// extrapolateCount estimates the total from n keys found in a fraction of the hash space.
func extrapolateCount(n int64, fraction float64) unkai.Count {
	margin := 2 * math.Sqrt(float64(n+1)*(1-fraction)) / fraction // Two standard deviations
	return unkai.Count{Keys: int64(math.Round(float64(n) / fraction)), Within: int64(math.Ceil(margin))}
}
