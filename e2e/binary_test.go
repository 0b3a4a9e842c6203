package e2e

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

const binaryQuit, binaryFlush, binaryNoop, binaryVersion, binaryStat = 0x07, 0x08, 0x0a, 0x0b, 0x10

// binaryCommand is a generated request. Its CAS unique is filled in when it is sent, because each
// server assigns different ones.
type binaryCommand struct {
	packet
	casAge int // Use the key's CAS unique that is this many before the newest; -1 for none
}

func (g generator) genBinaryCommand() binaryCommand {
	c := binaryCommand{casAge: -1}
	number := g.IntN(len(keyNames))
	c.key = strconv.Itoa(number)
	c.opaque = g.Uint32()
	quiet := func(loud, quiet byte) { c.op = pickOne(g, loud, quiet) }
	expiry := pickOne[uint32](g, 0, 0, 0, 1000, 5000, 2592001, 4000000000, 1<<32-2, 1<<32-1)
	switch n := g.IntN(100); {
	case n < 25:
		c.op = pickOne[byte](g, 0x00, 0x09, 0x0c, 0x0d)
	case n < 35:
		c.op, c.extras = pickOne[byte](g, 0x1c, 0x1d, 0x1e, 0x23, 0x24), encodeExtras(expiry)
	case n < 65:
		c.op, c.value = pickOne[byte](g, 0x01, 0x01, 0x11, 0x11, 0x02, 0x12, 0x03, 0x13), g.genValue()
		c.extras = encodeExtras(pickOne[uint32](g, 0, 1, 1<<32-1), expiry)
	case n < 73:
		c.op, c.value = pickOne[byte](g, 0x0e, 0x0f, 0x19, 0x1a), g.genValue()
	case n < 80:
		quiet(0x04, 0x14)
	case n < 95:
		c.op = pickOne[byte](g, 0x05, 0x06, 0x15, 0x16)
		c.extras = encodeExtras(0, pickOne[uint32](g, 0, 1, 9, 1000), pickOne[uint32](g, 0, 0, 7), g.Uint32(), expiry)
	default:
		c.packet = pickOne(g, packet{op: binaryNoop}, packet{op: binaryVersion}, packet{op: 0x1b}, packet{op: 0x20}, packet{op: 0x21, key: "PLAIN", value: "\x00u\x00p"},
			packet{op: 0x22, key: "PLAIN"}, packet{op: 0x50}, packet{op: binaryStat, key: "sizes"}, packet{op: binaryStat, key: "no"}, packet{op: binaryStat, key: "reset"},
			packet{op: binaryFlush}, packet{op: 0x18, extras: encodeExtras(0)})
		return c
	}
	if g.oneIn(5) {
		c.casAge = g.IntN(4)
	}
	return c
}

// binarySession is a connection to one of the two servers being compared.
type binarySession struct {
	*rawConn
	*casTable
}

// sendBatch sends commands and returns the replies as text, with placeholders for CAS uniques.
func (s *binarySession) sendBatch(t *testing.T, prefix string, batch []binaryCommand) []string {
	t.Helper()
	var b []byte
	keys := map[uint32]string{}
	for i, c := range batch {
		p := c.packet
		if number, err := strconv.Atoi(p.key); err == nil {
			p.key = keyName(prefix, number)
		}
		if c.casAge >= 0 {
			var known bool
			if p.cas, known = s.uniqueByID(s.recentID(p.key, c.casAge)); !known {
				p.cas = 1<<64 - 1
			}
		}
		p.opaque = p.opaque&^0xffff | uint32(i)
		keys[p.opaque] = p.key
		b = p.appendTo(b)
	}
	end := packet{op: binaryNoop, opaque: 0xffff}
	b = end.appendTo(b)
	if err := s.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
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
			t.Fatalf("%s, after %d replies: %v", s.server.name, len(replies), err)
		}
		if p.op == end.op && p.opaque == end.opaque {
			break
		}
		if p.op == binaryVersion {
			p.value = "its version"
		}
		replies = append(replies, fmt.Sprintf("to %d (%#x): status %#x, cas %s, extras %x, key %q, value %.300q of %d bytes", p.opaque&0xffff, p.op, p.status,
			s.placeholderFor(keys[p.opaque], strconv.FormatUint(p.cas, 10)), p.extras, p.key, p.value, len(p.value)))
	}
	if err := <-sent; err != nil {
		t.Fatal(err)
	}
	return replies
}

// firstDifference returns the first index at which a and b differ, or -1 if they are equal.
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

// Unkai and memcached return the same replies, in the same order, to random requests of every
// opcode.
func TestGeneratedBinary(t *testing.T) {
	t.Parallel()
	forEachStore(t, func(t *testing.T, store string) {
		reference, subject := startMemcached(t), newServerConfig(t, store, "--sync", "interval").start(t)
		first := testSeed(t)
		for sequence := 0; sequence*sequenceLength < generatedCommands()/4; sequence++ {
			g, prefix := generator{newRand(first, sequence)}, fmt.Sprintf("%d:", sequence)
			a, b := &binarySession{connect(t, reference), newCASTable()}, &binarySession{connect(t, subject), newCASTable()}
			for done := 0; done < sequenceLength; {
				batch := []binaryCommand{g.genBinaryCommand()}
				for len(batch) < 1+g.IntN(60) {
					// Arithmetic starts a new batch, as in generator.genSequence.
					c := g.genBinaryCommand()
					if c.op&^0x10 == 0x05 || c.op&^0x10 == 0x06 {
						break
					}
					batch = append(batch, c)
				}
				done += len(batch)
				want, got := a.sendBatch(t, prefix, batch), b.sendBatch(t, prefix, batch)
				if i := firstDifference(want, got); i >= 0 {
					t.Fatalf("after %d commands of sequence %d, batch %+v\nmemcached: %s\nunkai: %s", done, sequence, batch, want[i:], got[i:])
				}
			}
			a.Close()
			b.Close()
		}
	})
}

// For malformed requests, unkai and memcached send the same bytes before they close the connection.
func TestMalformedBinaryRequests(t *testing.T) {
	t.Parallel()
	reference := startMemcached(t)
	subject := newServerConfig(t, "memory").start(t)
	send := func(p *process, request []byte) string {
		conn := connect(t, p)
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
			t.Fatal(err)
		}
		if _, err := conn.Write(request); err != nil {
			t.Fatal(err)
		}
		// Half-close, so that a server that waits for more input sees EOF.
		if err := conn.Conn.(*net.TCPConn).CloseWrite(); err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(conn)
		if err != nil {
			t.Fatalf("%s: request %q: got %q, %v", p.name, request, got, err)
		}
		return string(got)
	}
	noop := packet{op: binaryNoop}.appendTo(nil)
	patch := func(p packet, offset int, to ...byte) []byte {
		b := p.appendTo(nil)
		copy(b[offset:], to)
		return b
	}
	set := packet{op: 0x01, extras: encodeExtras(0, 0), key: "key", value: "value"}
	requests := [][]byte{
		patch(set, 0, 0x81), patch(set, 0, 'g', 'e', 't'), []byte("get key\r\n                       "),
		patch(set, 2, 0, 20), patch(set, 2, 0, 0), patch(set, 4, 20), patch(set, 4, 7), patch(set, 8, 0, 0, 0, 3),
		packet{op: binaryQuit}.appendTo(nil), packet{op: 0x17}.appendTo(nil), packet{op: 0x21, value: "x"}.appendTo(nil),
		packet{op: 0x00, key: strings.Repeat("k", 251)}.appendTo(nil), packet{op: 0x50, key: strings.Repeat("k", 251)}.appendTo(nil),
	}
	// Try each opcode with missing or extra fields. Skip the cases in which memcached consumes a
	// different number of bytes (see docs/reference/PROTOCOL.md), because it would wait for more.
	for op := range byte(0x25) {
		for _, p := range []packet{{}, {key: "k"}, {extras: "abc", key: "k"}, {extras: "abc"}, {value: "v"}} {
			p.op = op
			unknown, serverSpecific := op == 0x1b || op == 0x1f, op == binaryStat || op == binaryVersion
			if unknown && p.key+p.extras != "" || serverSpecific && p.key+p.extras == "" {
				continue
			}
			requests = append(requests, p.appendTo(nil))
		}
	}
	for _, r := range requests {
		// A malformed request closes the connection. After a valid one, quit closes it.
		request := slices.Concat(noop, r, packet{op: binaryQuit, opaque: 7}.appendTo(nil))
		if want, got := send(reference, request), send(subject, request); want != got {
			t.Errorf("%q\nwant %q\n got %q", r, want, got)
		}
	}
}
