package recovery

import (
	"errors"
	"reflect"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/purge"
	"unkai/internal/store"
)

func FuzzMessage(f *testing.F) {
	e := store.Entry{Hash: 1, Key: []byte("k"), Record: store.Record{Ballot: 2, Promise: 2, Epoch: 1, Item: kv.Item{CAS: 2, Value: []byte("v")}}}
	f.Add((&message{action: actionWrite, requestID: 3, bucket: 4, bounds: purge.Bounds{MinBallot: 5}, entries: appendEntry(nil, &e)}).encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		m, err := decodeMessage(b)
		if err != nil {
			return
		}
		if again, err := decodeMessage(m.encode()); err != nil || !reflect.DeepEqual(again, m) {
			t.Fatalf("%+v became %+v, %v", m, again, err)
		}
		if entries, err := decodeEntries(m.entries); err == nil && len(entries) > len(m.entries)/10 {
			t.Fatalf("%d bytes hold %d entries", len(m.entries), len(entries))
		}
	})
}

// The decoders reject every truncation, trailing bytes, and a record with a wrong checksum.
func TestDamagedMessageIsRejected(t *testing.T) {
	entry := appendEntry(nil, &store.Entry{Hash: 1, Key: []byte("k"), Record: strongValue(1, 1, "value")})
	decoders := map[string]func([]byte) error{
		string(entry): func(b []byte) error { _, err := decodeEntries(b); return err },
		string((&message{entries: entry}).encode()): func(b []byte) error { _, err := decodeMessage(b); return err },
	}
	for valid, decode := range decoders {
		extended := []byte(valid + "x")
		for n := 1; n <= len(extended); n++ {
			if err := decode(extended[:n]); (err == nil) != (n == len(valid)) {
				t.Errorf("%d of %d bytes: got %v", n, len(valid), err)
			}
		}
	}
	entry[len(entry)-1]++
	if _, err := decodeEntries(entry); !errors.Is(err, store.ErrCorrupt) {
		t.Errorf("a corrupt record returned %v", err)
	}
}
