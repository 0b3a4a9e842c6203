package peer

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"testing"
	"testing/iotest"
)

func sampleFrames() []frame {
	return []frame{
		{typ: frameRequest, kind: MsgReplica, id: 1, body: []byte("hello")},
		{typ: frameHeartbeat},
		{typ: frameResponse, kind: MsgBucketRPC, id: 1<<40 + 7, body: bytes.Repeat([]byte("x"), maxReadBuffer+1)},
		{typ: frameRejection, kind: 255, id: 2, body: []byte("no")},
		{typ: frameResponse, kind: MsgBucketRPC, id: 3, body: bytes.Repeat([]byte("large"), LargeBodyLen)},
		{typ: frameResponse, id: 4},
	}
}

func encodeFrames(list []frame) (b []byte) {
	for _, f := range list {
		if p := prepareBody(f.body); p.b != nil {
			b = append(b, p.finishFrame(&f)...)
		} else {
			b = appendFrame(b, &f)
		}
	}
	return b
}

// The decoded frames do not depend on how the input is split across reads.
func TestFramesRoundTrip(t *testing.T) {
	want := sampleFrames()
	b := encodeFrames(want)
	for name, src := range map[string]io.Reader{
		"at once": bytes.NewReader(b), "in halves": iotest.HalfReader(bytes.NewReader(b)),
		"one by one": iotest.OneByteReader(bytes.NewReader(b)), "with the end": iotest.DataErrReader(bytes.NewReader(b)),
	} {
		r := frameSource{src: src}
		for i, w := range want {
			f, err := r.next()
			if err != nil || f.typ != w.typ || f.kind != w.kind || f.id != w.id || !bytes.Equal(f.body, w.body) {
				t.Fatalf("%s: frame %d: got %v %v %v %d: %v", name, i, f.typ, f.kind, f.id, len(f.body), err)
			}
		}
		if _, err := r.next(); !errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%s: at the end: %v", name, err)
		}
		if len(r.buf) > maxReadBuffer {
			t.Errorf("%s: the buffer is still %d bytes long", name, len(r.buf))
		}
	}
}

// Every single-bit error and every truncation is detected.
func TestCorruptFramesAreDetected(t *testing.T) {
	intact := encodeFrames(sampleFrames()[:1])
	for bit := range len(intact) * 8 {
		b := bytes.Clone(intact)
		b[bit/8] ^= 1 << (bit % 8)
		r := frameSource{src: bytes.NewReader(b)}
		if f, err := r.next(); err == nil {
			t.Errorf("bit %d: passed as %+v", bit, f)
		}
	}
	for n := 1; n < len(intact); n++ {
		r := frameSource{src: bytes.NewReader(intact[:n])}
		if _, err := r.next(); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("%d bytes of a frame: %v", n, err)
		}
	}
}

func TestOnlyLargeBodiesAreKeptWithoutCopy(t *testing.T) {
	sizes := []int{1_000_000, 100, 600_000, 100_000, 3_000_000, 600_000, 100}
	var stream []byte
	for i, size := range sizes {
		stream = appendFrame(stream, &frame{typ: frameRequest, body: bytes.Repeat([]byte{byte(i)}, size)})
	}
	r := frameSource{src: bytes.NewReader(stream)}
	var kept [][]byte
	for i, size := range sizes {
		f, err := r.next()
		if err != nil {
			t.Fatal(err)
		}
		kept = append(kept, f.keepBody(nil))
		if isCopy := &kept[i][0] != &f.body[0]; isCopy != (size < maxRetainedBuffer) {
			t.Errorf("a body of %d bytes is a copy: %t", size, isCopy)
		}
	}
	for i, size := range sizes {
		if bytes.Count(kept[i], []byte{byte(i)}) != size {
			t.Errorf("a later read changed body %d", i)
		}
	}
}

func TestDeclaredLengthAllocatesNothing(t *testing.T) {
	b := binary.LittleEndian.AppendUint32(nil, MaxBodyLen+frameTrailerLen)
	b = append(b, make([]byte, 300<<10)...)
	r := frameSource{src: bytes.NewReader(b)}
	if _, err := r.next(); !errors.Is(err, io.ErrUnexpectedEOF) || len(r.buf) > largeReadBuffer {
		t.Errorf("%v with %d bytes of memory", err, len(r.buf))
	}
	binary.LittleEndian.PutUint32(b, MaxBodyLen+frameTrailerLen+1)
	r = frameSource{src: bytes.NewReader(b)}
	if _, err := r.next(); !errors.Is(err, errLength) {
		t.Error(err)
	}
}

func TestReadBuffersGrowAndShrink(t *testing.T) {
	small := appendFrame(nil, &frame{typ: frameHeartbeat})
	burst := bytes.Repeat(small, 4*maxReadBuffer/len(small))
	var src bytes.Buffer
	r := frameSource{src: &src}
	read := func(b []byte) {
		src.Write(b)
		for range len(b) / len(small) {
			if _, err := r.next(); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 3 {
		for range shrinkAfterReads + 2 {
			read(small)
		}
		if len(r.buf) != minReadBuffer {
			t.Errorf("got a %d-byte buffer after small reads", len(r.buf))
		}
		if read(burst); len(r.buf) != maxReadBuffer {
			t.Errorf("got a %d-byte buffer after large reads", len(r.buf))
		}
	}
}

func TestCommonVersion(t *testing.T) {
	for _, c := range []struct{ aOld, aNew, bOld, bNew, want uint8 }{
		{1, 1, 1, 1, 1}, {1, 3, 2, 5, 3}, {2, 5, 1, 3, 3}, {1, 2, 3, 4, 0}, {3, 4, 1, 2, 0}, {1, 9, 4, 4, 4},
	} {
		a, b := &hello{minVersion: c.aOld, maxVersion: c.aNew}, &hello{minVersion: c.bOld, maxVersion: c.bNew}
		if got := commonVersion(a, b); got != c.want {
			t.Errorf("%+v: %d", c, got)
		}
	}
}

func TestOneRequestIsAlwaysAdmitted(t *testing.T) {
	for _, c := range []struct {
		open, openBytes, waiting, more int
		want                           bool
	}{
		{0, 0, 0, MaxBodyLen, true}, {1, 1, 0, MaxBodyLen, false}, {1, 1, 0, MaxBodyLen - 1, true},
		{maxCalls - 1, 0, 0, 0, true}, {maxCalls, 0, 0, 0, false},
		{0, 0, maxQueuedBytes, 0, true}, {0, 0, maxQueuedBytes + 1, 0, false},
	} {
		i := &inbound{transport: new(Transport), open: c.open}
		i.openBytes = c.openBytes
		i.queuedBytes = c.waiting
		i.queueLimit = maxQueuedBytes
		if got := i.hasCapacity(c.more); got != c.want {
			t.Errorf("%+v: %v", c, got)
		}
	}
}

func TestLittleMemoryAdmitsFewerRequests(t *testing.T) {
	for open, want := range map[int]bool{6143: true, 6144: false} {
		i := &inbound{transport: new(Transport), open: open}
		i.queueLimit = minQueuedBytes
		if got := i.hasCapacity(0); got != want {
			t.Errorf("with %d open requests: got %v", open, got)
		}
	}
}

// FuzzFrames feeds the reader arbitrary input in chunks of random length.
func FuzzFrames(f *testing.F) {
	f.Add([]byte{}, uint64(1))
	f.Add(encodeFrames(sampleFrames()[:2]), uint64(2))
	f.Add(encodeFrames(append(sampleFrames()[3:4], sampleFrames()[5])), uint64(3))
	f.Add([]byte("\xff\xff\xff\xff garbage"), uint64(4))
	f.Add(binary.LittleEndian.AppendUint32(nil, MaxBodyLen), uint64(5))
	f.Fuzz(func(t *testing.T, b []byte, seed uint64) {
		r := frameSource{src: &randomChunkReader{b: b, r: rand.New(rand.NewPCG(seed, 0))}}
		var reencoded []byte
		for {
			f, err := r.next()
			if err != nil {
				break
			}
			reencoded = appendFrame(reencoded, &f)
		}
		if !bytes.HasPrefix(b, reencoded) {
			t.Error("the decoded frames differ from the input")
		}
		if len(r.buf) > max(largeReadBuffer/maxReadBuffer*len(b), maxReadBuffer) {
			t.Errorf("%d bytes of memory for %d bytes", len(r.buf), len(b))
		}
	})
}

type randomChunkReader struct {
	b []byte
	r *rand.Rand
}

func (p *randomChunkReader) Read(b []byte) (int, error) {
	if len(p.b) == 0 {
		return 0, io.EOF
	}
	n := copy(b, p.b[:1+p.r.IntN(len(p.b))])
	p.b = p.b[n:]
	return n, nil
}

// BenchmarkFrames measures the framing cost of one call: two frames encoded and two parsed.
func BenchmarkFrames(b *testing.B) {
	body, buf := make([]byte, 200), []byte(nil)
	for b.Loop() {
		for range 2 {
			buf = appendFrame(buf[:0], &frame{typ: frameRequest, body: body})
			if _, ok, err := new(frame).parse(buf); !ok || err != nil {
				b.Fatal(err)
			}
		}
	}
}

// frameSource reads frames from an io.Reader.
type frameSource struct {
	frameReader
	src io.Reader
}

func (s *frameSource) next() (frame, error) {
	for {
		f, err := s.frameReader.next()
		if err != nil {
			return frame{}, err
		}
		if f != nil {
			return *f, nil
		}
		n, err := s.src.Read(s.freeSpace())
		if s.recordRead(n); n == 0 && err != nil {
			return frame{}, s.wrapEOF(err)
		}
	}
}
