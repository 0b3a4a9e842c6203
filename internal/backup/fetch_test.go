package backup

import (
	"errors"
	"fmt"
	"math"
	"slices"
	"testing"

	"unkai"
)

// callList is a receiver that records each range with its keys and values.
type callList []string

func (l *callList) WriteGap(*Gap) error { return nil }

func (l *callList) replace(r Range, keys []*unkai.Listed) error {
	call := fmt.Sprintf("%d-%d", r.First, r.Last)
	for _, k := range keys {
		call += " " + string(k.Key) + "=" + string(k.Item.Value)
	}
	*l = append(*l, call)
	return nil
}

func addKey(a *assembler, hash uint64, key, value string) error {
	return a.addKey(&unkai.Listed{Hash: hash, Key: []byte(key), Item: unkai.Item{Value: []byte(value)}})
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
		err = errors.Join(err, a.addRange(Range{last - 1, last}), addKey(a, last-1, "a", "1"), addKey(a, last, "b", "2"))
	}
	if err := errors.Join(err, a.finish()); err != nil || len(got) != 2 {
		t.Errorf("got %q, %v", got, err)
	}
}
