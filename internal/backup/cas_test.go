package backup

import (
	"bytes"
	"errors"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
)

// A backup that is updated after an upgrade has keys with and without CAS uniques.
func TestPartMixesKeysWithAndWithoutCAS(t *testing.T) {
	uniques := []uint64{0, 7, 0, 1 << 63}
	var part bytes.Buffer
	w, err := NewWriter(&part, &Header{Format: Format})
	for _, unique := range uniques {
		err = errors.Join(err, writeChange(w, &kv.Listed{Key: []byte("changed"), Item: kv.Item{CAS: unique}}, false))
	}
	err = errors.Join(err, w.WriteRange(Range{}))
	for _, unique := range uniques {
		err = errors.Join(err, w.WriteKey(&kv.Listed{Key: []byte("listed"), Item: kv.Item{CAS: unique}}))
	}
	if err := errors.Join(err, w.Close(0)); err != nil {
		t.Fatal(err)
	}
	r, err := NewReader(&part)
	if err != nil {
		t.Fatal(err)
	}
	for _, isChange := range []bool{true, false} {
		for _, want := range uniques {
			if k, err := r.Next(); err != nil || k.Item.CAS != want || r.IsChange != isChange {
				t.Fatalf("got %+v, %v; want the unique %d", k, err, want)
			}
		}
	}
}

// A corrupt frame does not hide the frames with CAS uniques that follow it.
func TestSalvageKeysWithCAS(t *testing.T) {
	const count = 3
	for name, write := range map[string]func(*Writer, *kv.Listed) error{
		"keys":    (*Writer).WriteKey,
		"changes": func(w *Writer, k *kv.Listed) error { return writeChange(w, k, false) },
	} {
		var stream bytes.Buffer
		w, err := NewWriter(&stream, &Header{Format: newestFormat, Parts: 1, ID: 1})
		err = errors.Join(err, w.WriteRange(Range{0, count}))
		for i := range count {
			fullFrame := kv.Item{CAS: 7, Value: make([]byte, targetFrameSize)}
			err = errors.Join(err, write(w, &kv.Listed{Hash: uint64(i), Key: []byte{'a' + byte(i)}, Item: fullFrame}))
		}
		if err := errors.Join(err, w.Close(0)); err != nil {
			t.Fatal(err)
		}
		stream.Bytes()[targetFrameSize/2] ^= 1 // in the first value
		got, problems := readAll(NewStreamIterator("stream", &stream))
		if len(got) != count-1 || !strings.Contains(problems, errCorrupt.Error()) {
			t.Errorf("%s: restored %d keys, want %d; problems: %s", name, len(got), count-1, problems)
		}
	}
}

func TestKeyWithTermsKeepsItsCAS(t *testing.T) {
	want := kv.Item{CAS: 7, Value: terms.AppendExplicit(nil, []byte("user=joe"))}
	var part bytes.Buffer
	w, err := NewWriter(&part, &Header{Format: Format})
	must(t, err, w.WriteKey(&kv.Listed{Key: []byte("a"), Item: want}), w.Close(0))
	r, err := NewReader(&part)
	must(t, err)
	if k, err := r.Next(); err != nil || k.Item.CAS != want.CAS || !bytes.Equal(k.Item.Value, want.Value) {
		t.Errorf("got %+v, %v", k, err)
	}
}
