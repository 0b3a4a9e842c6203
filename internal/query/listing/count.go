package listing

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"unkai/internal/core/kv"
)

const (
	// sampleSize independent keys give an estimate that is accurate to 2%.
	sampleSize = 10_000
	// maxSampleKeys ends a sample whose keys share few hashes.
	maxSampleKeys = 10 * sampleSize
	// countTimeout is the time after which an estimate uses the sample that it has.
	// A rare prefix would otherwise need a scan of all keys. A smaller sample widens the reported margin.
	countTimeout = 4 * time.Second
)

// EstimateCount estimates how many keys start with one of the prefixes. See [Estimate].
func (l *Lister) EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error) {
	return Estimate(ctx, l.ListPage, kv.List{Prefixes: prefixes, KeysOnly: true})
}

// Estimate estimates how many keys a listing has. Hashes are uniform, so it lists a sample from a random hash on and
// extrapolates. The count is exact if the sample covers all hashes.
func Estimate(
	ctx context.Context, listPage func(context.Context, *kv.List) (kv.Page, error), q kv.List,
) (kv.Count, error) {
	deadline := time.Now().Add(countTimeout)
	start := rand.Uint64() | 2 // At least 2, because start-1 becomes q.Last, where 0 means no bound
	q.First = start
	var sample countSample
	wrapped := false // Set once the scan has passed the last hash
	for {
		p, err := listPage(ctx, &q)
		if err != nil {
			return kv.Count{}, err
		}
		sample.add(p.Keys)
		switch {
		case p.Done && wrapped:
			return kv.Count{Keys: int64(sample.keys)}, nil
		case p.Done:
			q.First, q.Last = 0, start-1
			wrapped = true
		default:
			q.First = p.Next
		}
		if sample.isSufficient() || time.Now().After(deadline) {
			// The subtraction wraps around as the scan does, so it yields the number of hashes covered.
			return sample.extrapolate(float64(q.First-start) / math.Pow(2, 64)), nil
		}
	}
}

// countSample holds the keys found so far. The keys of one hash tag share a hash, so a sample has either all or none of
// them. The variance of the count therefore grows with the square of their number.
type countSample struct {
	keys    float64
	squares float64 // The sum, over all hashes, of the squared number of keys
	largest float64 // The most keys of one hash
}

// add counts a page, which has all the keys of each of its hashes.
func (s *countSample) add(keys []kv.Listed) {
	perHash := map[uint64]float64{}
	for i := range keys {
		perHash[keys[i].Hash]++
	}
	for _, n := range perHash {
		s.keys += n
		s.squares += n * n
		s.largest = max(s.largest, n)
	}
}

// isSufficient reports whether the sample is as accurate as sampleSize independent keys, or has reached its limit.
// keys*keys/squares is the equivalent number of independent keys: 100 hashes with 50 keys each count as 100.
func (s *countSample) isSufficient() bool {
	isAccurate := s.keys > 0 && s.keys*s.keys >= sampleSize*s.squares
	return isAccurate || s.keys >= maxSampleKeys
}

// extrapolate estimates the total from a sample of a fraction of the hash space. The margin is two standard
// deviations. It assumes one more hash with as many keys as the largest, so that an empty sample has a margin too.
func (s *countSample) extrapolate(fraction float64) kv.Count {
	next := max(s.largest, 1)
	margin := 2 * math.Sqrt((s.squares+next*next)*(1-fraction)) / fraction
	return kv.Count{Keys: int64(math.Round(s.keys / fraction)), Within: int64(math.Ceil(margin))}
}
