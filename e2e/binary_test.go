package e2e

import (
	endian "encoding/binary"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// packet is a request of the binary protocol, or a reply.
type packet struct {
	op                 byte
	status             uint16 // of a reply
	extras, key, value string
	opaque             uint32
	cas                uint64
}

const (
	binaryQuit, binaryFlush, binaryNoop, binaryVersion, binaryStat = 0x07, 0x08, 0x0a, 0x0b, 0x10

	binaryHeader = 24
)

func (p packet) append(b []byte) []byte {
	b = append(b, 0x80, p.op)
	b = endian.BigEndian.AppendUint16(b, uint16(len(p.key)))
	b = append(b, byte(len(p.extras)), 0, 0, 0)
	b = endian.BigEndian.AppendUint32(b, uint32(len(p.extras)+len(p.key)+len(p.value)))
	b = endian.BigEndian.AppendUint32(b, p.opaque)
	b = endian.BigEndian.AppendUint64(b, p.cas)
	return append(b, p.extras+p.key+p.value...)
}

func readPacket(r io.Reader) (packet, error) {
	var h [binaryHeader]byte
	if _, err := io.ReadFull(r, h[:]); err != nil {
		return packet{}, err
	}
	key, extras, size := int(endian.BigEndian.Uint16(h[2:])), int(h[4]), int(endian.BigEndian.Uint32(h[8:]))
	if h[0] != 0x81 || h[5] != 0 || key+extras > size || size > 64<<20 {
		return packet{}, fmt.Errorf("no header of a reply: %x", h)
	}
	body := make([]byte, size)
	if _, err := io.ReadFull(r, body); err != nil {
		return packet{}, err
	}
	return packet{
		op: h[1], status: endian.BigEndian.Uint16(h[6:]), opaque: endian.BigEndian.Uint32(h[12:]), cas: endian.BigEndian.Uint64(h[16:]),
		extras: string(body[:extras]), key: string(body[extras : extras+key]), value: string(body[extras+key:]),
	}, nil
}

// uint32s are numbers as extras.
func uint32s(n ...uint32) string {
	var b []byte
	for _, n := range n {
		b = endian.BigEndian.AppendUint32(b, n)
	}
	return string(b)
}

// binaryCommand is a generated request. Its unique is filled in when it is sent, since that
// of the same item differs from server to server.
type binaryCommand struct {
	packet
	unique int // how many before the newest; -1: none
}

func (g generator) binary() binaryCommand {
	c := binaryCommand{unique: -1}
	number := g.IntN(len(keyNames))
	c.key = strconv.Itoa(number)
	c.opaque = g.Uint32()
	quiet := func(loud, quiet byte) { c.op = pick(g, loud, quiet) }
	expiry := pick[uint32](g, 0, 0, 0, 1000, 5000, 2592001, 4000000000, 1<<32-2, 1<<32-1)
	switch n := g.IntN(100); {
	case n < 25:
		c.op = pick[byte](g, 0x00, 0x09, 0x0c, 0x0d)
	case n < 35:
		c.op, c.extras = pick[byte](g, 0x1c, 0x1d, 0x1e, 0x23, 0x24), uint32s(expiry)
	case n < 65:
		c.op, c.value = pick[byte](g, 0x01, 0x01, 0x11, 0x11, 0x02, 0x12, 0x03, 0x13), g.value()
		c.extras = uint32s(pick[uint32](g, 0, 1, 1<<32-1), expiry)
	case n < 73:
		c.op, c.value = pick[byte](g, 0x0e, 0x0f, 0x19, 0x1a), g.value()
	case n < 80:
		quiet(0x04, 0x14)
	case n < 95:
		c.op = pick[byte](g, 0x05, 0x06, 0x15, 0x16)
		c.extras = uint32s(0, pick[uint32](g, 0, 1, 9, 1000), pick[uint32](g, 0, 0, 7), g.Uint32(), expiry)
	default:
		c.packet = pick(g, packet{op: binaryNoop}, packet{op: binaryVersion}, packet{op: 0x1b}, packet{op: 0x20}, packet{op: 0x21, key: "PLAIN", value: "\x00u\x00p"},
			packet{op: 0x22, key: "PLAIN"}, packet{op: 0x50}, packet{op: binaryStat, key: "sizes"}, packet{op: binaryStat, key: "no"}, packet{op: binaryStat, key: "reset"},
			packet{op: binaryFlush}, packet{op: 0x18, extras: uint32s(0)})
		return c
	}
	if g.one(5) {
		c.unique = g.IntN(4)
	}
	return c
}

// binarySpeaker is one of two servers that are asked the same.
type binarySpeaker struct {
	*wire
	*names
}

// say sends some commands, and returns the replies as text in which uniques have names.
func (s *binarySpeaker) say(t *testing.T, prefix string, batch []binaryCommand) []string {
	t.Helper()
	var b []byte
	keys := map[uint32]string{}
	for i, c := range batch {
		p := c.packet
		if number, err := strconv.Atoi(p.key); err == nil {
			p.key = keyName(prefix, number)
		}
		if c.unique >= 0 {
			var known bool
			if p.cas, known = s.number(s.recent(p.key, c.unique)); !known {
				p.cas = 1<<64 - 1
			}
		}
		p.opaque = p.opaque&^0xffff | uint32(i)
		keys[p.opaque] = p.key
		b = p.append(b)
	}
	end := packet{op: binaryNoop, opaque: 0xffff}
	b = end.append(b)
	if err := s.SetDeadline(time.Now().Add(patience)); err != nil {
		t.Fatal(err)
	}
	sent := make(chan error, 1)
	go func() {
		_, err := s.Write(b)
		sent <- err
	}()
	var replies []string
	for {
		p, err := readPacket(s.r)
		if err != nil {
			t.Fatalf("%s, after %d replies: %v", s.to.name, len(replies), err)
		}
		if p.op == end.op && p.opaque == end.opaque {
			break
		}
		if p.op == binaryVersion {
			p.value = "its version"
		}
		replies = append(replies, fmt.Sprintf("to %d (%#x): status %#x, cas %s, extras %x, key %q, value %.300q of %d bytes", p.opaque&0xffff, p.op, p.status,
			s.name(keys[p.opaque], strconv.FormatUint(p.cas, 10)), p.extras, p.key, p.value, len(p.value)))
	}
	if err := <-sent; err != nil {
		t.Fatal(err)
	}
	return replies
}

// firstDifference is where two lists part; -1: they are the same.
func firstDifference(a, b []string) int {
	if slices.Equal(a, b) {
		return -1
	}
	i := 0
	for i < min(len(a), len(b)) && a[i] == b[i] {
		i++
	}
	return i
}

// Generated requests with every opcode get the same replies from memcached, in the same order.
func TestGeneratedBinary(t *testing.T) {
	t.Parallel()
	onEveryStore(t, func(t *testing.T, store string) {
		theirs, ours := startMemcached(t), newServe(t, store, "--sync", "interval").start(t)
		first := seed(t)
		for sequence := 0; sequence*sequenceLength < generatedCommands()/4; sequence++ {
			g, prefix := generator{random(first, sequence)}, fmt.Sprintf("%d:", sequence)
			a, b := &binarySpeaker{connect(t, theirs), newNames()}, &binarySpeaker{connect(t, ours), newNames()}
			for done := 0; done < sequenceLength; {
				batch := []binaryCommand{g.binary()}
				for len(batch) < 1+g.IntN(60) {
					// Arithmetic begins a batch, as with text: see generator.sequence.
					c := g.binary()
					if c.op&^0x10 == 0x05 || c.op&^0x10 == 0x06 {
						break
					}
					batch = append(batch, c)
				}
				done += len(batch)
				want, got := a.say(t, prefix, batch), b.say(t, prefix, batch)
				if i := firstDifference(want, got); i >= 0 {
					t.Fatalf("after %d commands of sequence %d, to %+v\nmemcached answers %s\nunkai %s", done, sequence, batch, want[i:], got[i:])
				}
			}
			a.Close()
			b.Close()
		}
	})
}

// Requests with wrong lengths, and what is none, end a connection after the same bytes.
func TestOddBinary(t *testing.T) {
	t.Parallel()
	theirs := startMemcached(t)
	ours := newServe(t, "memory").start(t)
	ask := func(p *process, request []byte) string {
		w := connect(t, p)
		defer w.Close()
		if err := w.SetDeadline(time.Now().Add(patience)); err != nil {
			t.Fatal(err)
		}
		if _, err := w.Write(request); err != nil {
			t.Fatal(err)
		}
		// Who waits for more learns that there is none.
		if err := w.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(w)
		if err != nil {
			t.Fatalf("%s, asked %q, answers %q and %v", p.name, request, got, err)
		}
		return string(got)
	}
	noop := packet{op: binaryNoop}.append(nil)
	change := func(p packet, at int, to ...byte) []byte {
		b := p.append(nil)
		copy(b[at:], to)
		return b
	}
	set := packet{op: 0x01, extras: uint32s(0, 0), key: "key", value: "value"}
	requests := [][]byte{
		change(set, 0, 0x81), change(set, 0, 'g', 'e', 't'), []byte("get key\r\n                       "),
		change(set, 2, 0, 20), change(set, 2, 0, 0), change(set, 4, 20), change(set, 4, 7), change(set, 8, 0, 0, 0, 3),
		packet{op: binaryQuit}.append(nil), packet{op: 0x17}.append(nil), packet{op: 0x21, value: "x"}.append(nil),
		packet{op: 0x00, key: strings.Repeat("k", 251)}.append(nil), packet{op: 0x50, key: strings.Repeat("k", 251)}.append(nil),
	}
	// Each opcode with parts too many or too few. Where docs/reference/PROTOCOL.md says that memcached
	// skips or reads another number of bytes, it would wait for more.
	for op := range byte(0x25) {
		for _, p := range []packet{{}, {key: "k"}, {extras: "abc", key: "k"}, {extras: "abc"}, {value: "v"}} {
			p.op = op
			unknown, own := op == 0x1b || op == 0x1f, op == binaryStat || op == binaryVersion
			if unknown && p.key+p.extras != "" || own && p.key+p.extras == "" {
				continue
			}
			requests = append(requests, p.append(nil))
		}
	}
	for _, r := range requests {
		// What is right is followed by an end, what is wrong is one.
		request := slices.Concat(noop, r, packet{op: binaryQuit, opaque: 7}.append(nil))
		if want, got := ask(theirs, request), ask(ours, request); want != got {
			t.Errorf("%q\nwant %q\n got %q", r, want, got)
		}
	}
}
