package backup

import (
	"bytes"
	"errors"
	"testing"

	"unkai"
)

// A backup that is updated after an upgrade has keys with and without CAS uniques.
func TestPartMixesKeysWithAndWithoutCAS(t *testing.T) {
	uniques := []uint64{0, 7, 0, 1 << 63}
	var part bytes.Buffer
	w, err := NewWriter(&part, &Header{Format: Format})
	for _, unique := range uniques {
		err = errors.Join(err, w.WriteChange(&unkai.Listed{Key: []byte("changed"), Item: unkai.Item{CAS: unique}}, false))
	}
	err = errors.Join(err, w.WriteRange(Range{}))
	for _, unique := range uniques {
		err = errors.Join(err, w.WriteKey(&unkai.Listed{Key: []byte("listed"), Item: unkai.Item{CAS: unique}}))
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
