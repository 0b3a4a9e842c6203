package backup

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

// callList is a receiver that records each range with its keys and values.
type callList []string

func (l *callList) WriteGap(*Gap) error { return nil }

func (l *callList) replace(r Range, keys []*kv.Listed) error {
	call := fmt.Sprintf("%d-%d", r.First, r.Last)
	for _, k := range keys {
		call += " " + string(k.Key) + "=" + string(k.Item.Value)
	}
	*l = append(*l, call)
	return nil
}

func addKey(a *assembler, hash uint64, key, value string) error {
	return a.addKey(&kv.Listed{Hash: hash, Key: []byte(key), Item: kv.Item{Value: []byte(value)}})
}

// The keys of a hash tag have one hash, and must come from one state of their group. The range of a failed response
// ends where the response did.
func TestFailoverDoesNotMixResponses(t *testing.T) {
	var got callList
	a := &assembler{to: &got, last: 99}
	err := errors.Join(a.addRange(Range{1, 50}), addKey(a, 1, "a1", "old"), addKey(a, 3, "b1", "old"))
	a.startResponse()
	err = errors.Join(err, a.addRange(Range{1, 4}), addKey(a, 1, "a1", "new"), addKey(a, 1, "a2", "new"),
		addKey(a, 3, "b1", "new"), addKey(a, 3, "b2", "new"), a.finish())
	if want := (callList{"1-1 a1=old", "2-2", "3-3 b1=new b2=new", "4-4"}); err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v; want %q", got, err, want)
	}
}

// A node that lists a range again repeats keys within one response.
func TestRepeatedKeysAreWrittenOnce(t *testing.T) {
	const last = math.MaxUint64
	var got callList
	a := &assembler{to: &got, next: last - 1, last: last}
	var err error
	for range 2 {
		err = errors.Join(err, a.addRange(Range{last - 1, last}), addKey(a, last-1, "a", "1"),
			addKey(a, last, "b", "2"))
	}
	if err := errors.Join(err, a.finish()); err != nil || len(got) != 2 {
		t.Errorf("got %q, %v", got, err)
	}
}

// hashLog is a receiver that records the keys of each hash. It checks that the hashes arrive in order.
type hashLog struct {
	t       *testing.T
	keys    map[uint64]string
	hashes  Range // Of the request
	failure fault
}

func (l *hashLog) WriteGap(*Gap) error { return nil }

func (l *hashLog) replace(r Range, keys []*kv.Listed) error {
	isValid := l.hashes.First <= r.First && r.First <= r.Last && r.Last <= l.hashes.Last
	for hash := range l.keys {
		isValid = isValid && hash < r.First
	}
	if !isValid {
		l.t.Fatalf("got the range %v after %v, in a request for %v", r, l.keys, l.hashes)
	}
	for i := range r.Last - r.First + 1 {
		l.keys[r.First+i] = ""
	}
	for _, k := range keys {
		l.keys[k.Hash] += formatKey(k)
	}
	return l.failure.next()
}

// randomResponse returns the script of a response for the eight hashes from base on, and the keys of each hash that
// its ranges cover.
func randomResponse(rng *rand.Rand, base uint64, attempt int) (words []string, keys map[uint64]string) {
	keys = map[uint64]string{}
	for i := rng.Uint64N(2); i < 8; i += rng.Uint64N(2) {
		last := min(7, i+rng.Uint64N(4))
		words = append(words, formatRange(Range{base + i, base + last}))
		for ; i <= last; i++ {
			if rng.IntN(4) == 0 {
				words = append(words, "progress/"+formatHash(base+i))
			}
			keys[base+i] = ""
			for _, name := range "ab"[:rng.IntN(3)] {
				words = append(words, fmt.Sprintf("%s:%c=%d", formatHash(base+i), name, attempt))
				keys[base+i] += words[len(words)-1]
			}
		}
	}
	return words, keys
}

// assembleWord passes one word to an assembler, and returns the hash below which the response is complete.
func assembleWord(a *assembler, word string) (uint64, error) {
	if next, ok := strings.CutPrefix(word, "progress/"); ok {
		return scanHash(next), a.settleBelow(scanHash(next))
	}
	if strings.Contains(word, "..") {
		return scanRange(word).First, a.addRange(scanRange(word))
	}
	return scanKey(word).Hash, a.addKey(scanKey(word))
}

// Wherever responses break off, each requested hash gets its state from the first response that has moved beyond
// it. A failure of the receiver is permanent.
func TestAssemblerTakesEachHashFromOneResponse(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 600 {
		base, first := []uint64{0, math.MaxUint64 - 7}[rng.IntN(2)], rng.Uint64N(4)
		hashes := Range{base + first, base + min(7, first+rng.Uint64N(10))}
		got := &hashLog{t: t, keys: map[uint64]string{}, hashes: hashes, failure: fault{at: rng.IntN(20)}}
		a, want := &assembler{to: got, next: hashes.First, last: hashes.Last}, map[uint64]string{}
		var err error
		var scripts [][]string
		for attempt, settled := 0, hashes.First; attempt < 3 && err == nil; attempt++ {
			words, keys := randomResponse(rng, base, attempt)
			isLast, from := attempt == 2, settled
			if !isLast {
				words = words[:rng.IntN(len(words)+1)]
			}
			scripts = append(scripts, words)
			a.startResponse()
			for i := 0; i < len(words) && err == nil; i++ {
				var reached uint64
				reached, err = assembleWord(a, words[i])
				settled = max(settled, reached)
			}
			if isLast && err == nil {
				err = a.finish()
			}
			for hash, text := range keys {
				if from <= hash && hash <= hashes.Last && (isLast || hash < settled) {
					want[hash] = text
				}
			}
		}
		hasFailed := got.failure.at > 0 && got.failure.calls >= got.failure.at
		if hasFailed != errors.As(err, new(PermanentError)) || !hasFailed && !maps.Equal(got.keys, want) {
			t.Fatalf("%v from %q: got %v, %v; want %v", hashes, scripts, got.keys, err, want)
		}
	}
}
