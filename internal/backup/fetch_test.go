package backup

import (
	"slices"
	"testing"

	"unkai"
)

// keyList is a Sink that records each key with its value.
type keyList []string

func (*keyList) WriteDigests(*Digests) error { return nil }
func (*keyList) WriteRange(Range) error      { return nil }

func (l *keyList) WriteKey(k *unkai.Listed) error {
	*l = append(*l, string(k.Key)+"="+string(k.Item.Value))
	return nil
}

// The keys of a hash tag have one hash, and must come from one state of their group.
func TestFailoverDoesNotMixStatesOfOneHash(t *testing.T) {
	var got keyList
	w := keyWriter{sink: &got, request: new(Request)}
	add := func(hash uint64, key, value string) {
		if err := w.add(&unkai.Listed{Hash: hash, Key: []byte(key), Item: unkai.Item{Value: []byte(value)}}); err != nil {
			t.Fatal(err)
		}
	}
	add(1, "a1", "old")
	add(2, "b1", "old")
	w.startResponse()
	add(1, "a1", "new")
	add(1, "a2", "new")
	add(2, "b1", "new")
	add(2, "b2", "new")
	if err := w.flush(); err != nil || !slices.Equal(got, keyList{"a1=old", "b1=new", "b2=new"}) {
		t.Errorf("got %q, %v", got, err)
	}
}

// A node that lists a part again repeats keys within one response.
func TestRepeatedKeysAreWrittenOnce(t *testing.T) {
	var got keyList
	w := keyWriter{sink: &got, request: new(Request)}
	for _, key := range []string{"a1", "b1", "b2", "b1", "b2", "a1", "b1", "b2", "c1"} {
		if err := w.add(&unkai.Listed{Hash: uint64(key[0]), Key: []byte(key)}); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.flush(); err != nil || !slices.Equal(got, keyList{"a1=", "b1=", "b2=", "c1="}) {
		t.Errorf("got %q, %v", got, err)
	}
}
