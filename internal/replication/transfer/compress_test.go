package transfer

import (
	"bytes"
	"math/rand/v2"
	"testing"
	"unkai/internal/replication/bucketrpc"

	"github.com/klauspost/compress/s2"
)

func randomBytes(n int) []byte {
	b, r := make([]byte, n), rand.New(rand.NewPCG(1, 2))
	for i := range b {
		b[i] = byte(r.Uint32())
	}
	return b
}

func TestCompressionRoundTrip(t *testing.T) {
	for _, n := range []int{0, 100, minCompressLen, 100 << 10, maxRequestBytes + 1<<20} {
		m := append(bucketrpc.NewRequest(bucketrpc.MsgTransfer, 7, 9), bytes.Repeat([]byte("records "), n/8)...)
		compressed := compressRequest(m)
		ok := !bytes.Equal(compressed, m)
		if ok != (len(m) >= minCompressLen) {
			t.Errorf("%d bytes: %v", len(m), ok)
		}
		if !ok {
			continue
		}
		if len(compressed) > len(m)/2 || bucketrpc.Kind(compressed[0]) != bucketrpc.MsgTransferCompressed || !bytes.Equal(compressed[1:bucketrpc.HeaderLen], m[1:bucketrpc.HeaderLen]) {
			t.Errorf("%d bytes became %d: % x", len(m), len(compressed), compressed[:bucketrpc.HeaderLen])
		}
		if body, err := decompressBody(compressed[bucketrpc.HeaderLen:]); err != nil ||
			!bytes.Equal(body, m[bucketrpc.HeaderLen:]) {
			t.Errorf("%d bytes came back as %d, %v", len(m)-bucketrpc.HeaderLen, len(body), err)
		}
	}
}

func TestIncompressibleMessageIsSentUnchanged(t *testing.T) {
	m := append(bucketrpc.NewRequest(bucketrpc.MsgTransfer, 7, 9), randomBytes(64<<10)...)
	if !bytes.Equal(compressRequest(m), m) {
		t.Error("random bytes were sent compressed")
	}
}

func TestDecompressRejectsInvalidLength(t *testing.T) {
	for _, b := range [][]byte{nil, {1}, {0xff, 0xff, 0xff, 0xff, 0x0f}, s2.Encode(nil, randomBytes(100))[:50], {0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff}} {
		if out, err := decompressBody(b); err == nil {
			t.Errorf("% x became %d bytes", b, len(out))
		}
	}
	if n := testing.AllocsPerRun(10, func() { _, _ = decompressBody([]byte{0xff, 0xff, 0xff, 0x7f, 0}) }); n > 8 {
		t.Errorf("%v allocations for an invalid length", n)
	}
}

func BenchmarkCompress(b *testing.B) {
	for name, m := range map[string][]byte{"noise": randomBytes(maxRequestBytes), "text": bytes.Repeat([]byte("some text that comes again, "), maxRequestBytes/28)} {
		b.Run(name, func(b *testing.B) {
			m := append(bucketrpc.NewRequest(bucketrpc.MsgTransfer, 7, 9), m...)
			b.SetBytes(int64(len(m)))
			for b.Loop() {
				compressRequest(m)
			}
		})
	}
}
