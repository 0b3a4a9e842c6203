package wire_test

import (
	"bytes"
	"encoding/binary"
	"errors"
	"testing"

	"unkai/internal/core/wire"
)

// sampleMessage returns a message with one field of each type.
func sampleMessage() []byte {
	b := wire.AppendU64(wire.AppendU32(wire.AppendU16([]byte{1}, 2), 3), 4)
	b = binary.AppendVarint(binary.AppendUvarint(b, 500), -600)
	b = wire.AppendBytes(wire.AppendBytes(wire.AppendKey(b, []byte("key")), []byte("value")), nil)
	return append(wire.AppendU32(b, 2), "ab"...)
}

func readSample(r *wire.Reader) (ok bool) {
	ok = r.U8() == 1 && r.U16() == 2 && r.U32() == 3 && r.U64() == 4 && r.Uvarint() == 500 && r.Varint() == -600
	ok = string(r.Key()) == "key" && string(r.Bytes()) == "value" && r.Bytes() == nil && ok
	return r.ListLen(1, 2) == 2 && string(r.Rest()) == "ab" && ok
}

func TestRoundTrip(t *testing.T) {
	r := wire.NewReader(sampleMessage())
	if ok := readSample(r); !ok || r.Len() != 0 || r.Failed() || r.Finish() != nil {
		t.Errorf("%v, %d bytes are left, %v", ok, r.Len(), r.Finish())
	}
	r = wire.NewReader(sampleMessage())
	if r.U8(); !errors.Is(r.Finish(), wire.ErrMalformed) {
		t.Error("trailing bytes were not detected")
	}
}

func TestTruncatedMessagesFail(t *testing.T) {
	for n := range sampleMessage() {
		r := wire.NewReader(sampleMessage()[:n])
		if readSample(r) || !r.Failed() || r.U64() != 0 || r.Len() != 0 || !errors.Is(r.Finish(), wire.ErrMalformed) {
			t.Errorf("a message truncated to %d bytes was accepted", n)
		}
	}
}

func TestLengthsAreBounded(t *testing.T) {
	huge := bytes.Repeat([]byte{0xff}, 9)
	for name, f := range map[string]func(r *wire.Reader) int{
		"list":       func(r *wire.Reader) int { return r.ListLen(1, 1<<40) },
		"list limit": func(r *wire.Reader) int { r.Next(7); return r.ListLen(1, 1) },
		"bytes":      func(r *wire.Reader) int { return len(r.Bytes()) },
		"key":        func(r *wire.Reader) int { return len(r.Key()) },
		"negative":   func(r *wire.Reader) int { return len(r.Next(-1)) },
	} {
		r := wire.NewReader(append(huge, 1, 2, 0, 0, 0, 7, 7))
		if n := f(r); n != 0 || !r.Failed() {
			t.Errorf("%s: %d, %v", name, n, r.Failed())
		}
	}
}
