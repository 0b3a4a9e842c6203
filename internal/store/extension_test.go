package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"hash/crc32"
	"reflect"
	"testing"

	"unkai/internal/core/kv"
)

func TestExtensionFormat(t *testing.T) {
	r := Record{Ballot: 2, Promise: 2, Epoch: 1, Item: kv.Item{CAS: 2, Expiry: 9}, CausalMeta: []byte{0xee}}
	b := AppendExtended(nil, nil, &r, Extension{IndexedDue: 0x060504030201, ValueLen: 7, BodyChecksum: 8})
	const want = "3240" + "01000000" + "0200000000000000" + "0900000000000000" + "010203040506" + "07000000" + "08000000" + "01000000" + "ee"
	if got := hex.EncodeToString(b[:len(b)-checksumSize]); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if _, err := DecodeRecord(nil, b); !errors.Is(err, ErrCorrupt) {
		t.Errorf("DecodeRecord returned %v for a header, want ErrCorrupt", err)
	}
}

func TestPatchFormat(t *testing.T) {
	r := Record{Ballot: 2, Promise: 2, Epoch: 1, Item: kv.Item{CAS: 2}}
	b := AppendExtended(nil, nil, &r, Extension{ValueLen: 7, BodyChecksum: 8, Patch: []byte{1, 7, 0}, BodyLen: 9})
	const want = "6100" + "01000000" + "0200000000000000" + "07000000" + "08000000" + "09000000" + "0300" + "010700"
	if got := hex.EncodeToString(b[:len(b)-checksumSize]); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

// The functions that do not verify a record accept any bytes, and agree with the decoder.
func FuzzDecodeExtended(f *testing.F) {
	patched := Extension{ValueLen: 600, Patch: []byte{0, 1, 0}, BodyLen: 700}
	for _, x := range []Extension{
		{IndexedDue: 5}, {ValueLen: 600, BodyChecksum: 1}, {IndexedDue: MaxDue, ValueLen: 1}, patched,
	} {
		for _, meta := range [][]byte{nil, {0}} {
			b := AppendExtended(nil, nil, &Record{Ballot: 2, Promise: 3, Item: kv.Item{Expiry: 9}, CausalMeta: meta}, x)
			f.Add(b[:len(b)-checksumSize])
			f.Add(b[:len(b)/2])
		}
	}
	f.Fuzz(func(t *testing.T, b []byte) {
		b = binary.LittleEndian.AppendUint32(bytes.Clone(b), crc32.Checksum(b, castagnoli))
		header, _ := CutHeader(append(b, "body"...))
		due := PeekDueTime(nil, b)
		var r Record
		x, err := r.DecodeExtended(nil, b)
		if err != nil {
			return
		}
		if IsSplit(b) != (x.ValueLen > 0) || IsSplit(b) && !bytes.Equal(header, b) {
			t.Errorf("%x has the extension %+v and the header %x", b, x, header)
		}
		if want := cmp.Or(x.IndexedDue, DueTime(&r)); len(r.CausalMeta) == 0 && due != want {
			t.Errorf("%x is indexed at %d, want %d", b, due, want)
		}
		again, err := new(Record).DecodeExtended(nil, AppendExtended(nil, nil, &r, x))
		if err != nil || !reflect.DeepEqual(again, x) {
			t.Errorf("%+v became %+v: %v", x, again, err)
		}
	})
}
