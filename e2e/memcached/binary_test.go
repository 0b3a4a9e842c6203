package memcached

import (
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

const binaryQuit, binaryFlush, binaryNoop, binaryVersion, binaryStat = 0x07, 0x08, 0x0a, 0x0b, 0x10

// binaryCommand is a generated request. Its CAS unique is filled in when it is sent, because each
// server assigns different ones.
type binaryCommand struct {
	harness.Packet
	casAge int // Use the key's CAS unique that is this many before the newest; -1 for none
}

func (g generator) genBinaryCommand() binaryCommand {
	c := binaryCommand{casAge: -1}
	number := g.IntN(len(keyNames))
	c.Key = strconv.Itoa(number)
	c.Opaque = g.Uint32()
	quiet := func(loud, quiet byte) { c.Op = pickOne(g, loud, quiet) }
	expiry := pickOne[uint32](g, 0, 0, 0, 1000, 5000, 2592001, 4000000000, 1<<32-2, 1<<32-1)
	switch n := g.IntN(100); {
	case n < 25:
		c.Op = pickOne[byte](g, 0x00, 0x09, 0x0c, 0x0d)
	case n < 35:
		c.Op, c.Extras = pickOne[byte](g, 0x1c, 0x1d, 0x1e, 0x23, 0x24), harness.EncodeExtras(expiry)
	case n < 65:
		c.Op, c.Value = pickOne[byte](g, 0x01, 0x01, 0x11, 0x11, 0x02, 0x12, 0x03, 0x13), g.genValue()
		c.Extras = harness.EncodeExtras(pickOne[uint32](g, 0, 1, 1<<32-1), expiry)
	case n < 73:
		c.Op, c.Value = pickOne[byte](g, 0x0e, 0x0f, 0x19, 0x1a), g.genValue()
	case n < 80:
		quiet(0x04, 0x14)
	case n < 95:
		c.Op = pickOne[byte](g, 0x05, 0x06, 0x15, 0x16)
		c.Extras = harness.EncodeExtras(0, pickOne[uint32](g, 0, 1, 9, 1000), pickOne[uint32](g, 0, 0, 7), g.Uint32(), expiry)
	default:
		c.Packet = pickOne(g, harness.Packet{Op: binaryNoop}, harness.Packet{Op: binaryVersion}, harness.Packet{Op: 0x1b}, harness.Packet{Op: 0x20}, harness.Packet{Op: 0x21, Key: "PLAIN", Value: "\x00u\x00p"},
			harness.Packet{Op: 0x22, Key: "PLAIN"}, harness.Packet{Op: 0x50}, harness.Packet{Op: binaryStat, Key: "sizes"}, harness.Packet{Op: binaryStat, Key: "no"}, harness.Packet{Op: binaryStat, Key: "reset"},
			harness.Packet{Op: binaryFlush}, harness.Packet{Op: 0x18, Extras: harness.EncodeExtras(0)})
		return c
	}
	if g.oneIn(5) {
		c.casAge = g.IntN(4)
	}
	return c
}

// binarySession is a connection to one of the two servers being compared.
type binarySession struct {
	*harness.Conn
	*casTable
}

// sendBatch sends commands and returns the replies as text, with placeholders for CAS uniques.
func (s *binarySession) sendBatch(t *testing.T, prefix string, batch []binaryCommand) []string {
	t.Helper()
	var b []byte
	keys := map[uint32]string{}
	for i, c := range batch {
		p := c.Packet
		if number, err := strconv.Atoi(p.Key); err == nil {
			p.Key = keyName(prefix, number)
		}
		if c.casAge >= 0 {
			var known bool
			if p.CAS, known = s.uniqueByID(s.recentID(p.Key, c.casAge)); !known {
				p.CAS = 1<<64 - 1
			}
		}
		p.Opaque = p.Opaque&^0xffff | uint32(i)
		keys[p.Opaque] = p.Key
		b = p.AppendTo(b)
	}
	end := harness.Packet{Op: binaryNoop, Opaque: 0xffff}
	b = end.AppendTo(b)
	if err := s.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	sent := make(chan error, 1)
	go func() {
		_, err := s.Write(b)
		sent <- err
	}()
	var replies []string
	for {
		p, err := harness.ReadPacket(s.Reader)
		if err != nil {
			t.Fatalf("%s, after %d replies: %v", s.Server.Name, len(replies), err)
		}
		if p.Op == end.Op && p.Opaque == end.Opaque {
			break
		}
		if p.Op == binaryVersion {
			p.Value = "its version"
		}
		replies = append(replies, fmt.Sprintf("to %d (%#x): status %#x, cas %s, extras %x, key %q, value %.300q of %d bytes", p.Opaque&0xffff, p.Op, p.Status,
			s.placeholderFor(keys[p.Opaque], strconv.FormatUint(p.CAS, 10)), p.Extras, p.Key, p.Value, len(p.Value)))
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
	harness.ForEachStore(t, func(t *testing.T, store string) {
		reference, subject := harness.StartMemcached(t), harness.NewServerConfig(t, store, "--sync", "interval").Start(t)
		first := harness.Seed(t)
		for sequence := 0; sequence*sequenceLength < generatedCommands()/4; sequence++ {
			g, prefix := generator{harness.NewRand(first, sequence)}, fmt.Sprintf("%d:", sequence)
			a, b := &binarySession{harness.Connect(t, reference), newCASTable()}, &binarySession{harness.Connect(t, subject), newCASTable()}
			for done := 0; done < sequenceLength; {
				batch := []binaryCommand{g.genBinaryCommand()}
				for len(batch) < 1+g.IntN(60) {
					// Arithmetic starts a new batch, as in generator.genSequence.
					c := g.genBinaryCommand()
					if c.Op&^0x10 == 0x05 || c.Op&^0x10 == 0x06 {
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
	reference := harness.StartMemcached(t)
	subject := harness.NewServerConfig(t, "memory").Start(t)
	send := func(p *harness.Process, request []byte) string {
		conn := harness.Connect(t, p)
		defer conn.Close()
		if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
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
			t.Fatalf("%s: request %q: got %q, %v", p.Name, request, got, err)
		}
		return string(got)
	}
	noop := harness.Packet{Op: binaryNoop}.AppendTo(nil)
	patch := func(p harness.Packet, offset int, to ...byte) []byte {
		b := p.AppendTo(nil)
		copy(b[offset:], to)
		return b
	}
	set := harness.Packet{Op: 0x01, Extras: harness.EncodeExtras(0, 0), Key: "key", Value: "value"}
	requests := [][]byte{
		patch(set, 0, 0x81), patch(set, 0, 'g', 'e', 't'), []byte("get key\r\n                       "),
		patch(set, 2, 0, 20), patch(set, 2, 0, 0), patch(set, 4, 20), patch(set, 4, 7), patch(set, 8, 0, 0, 0, 3),
		harness.Packet{Op: binaryQuit}.AppendTo(nil), harness.Packet{Op: 0x17}.AppendTo(nil), harness.Packet{Op: 0x21, Value: "x"}.AppendTo(nil),
		harness.Packet{Op: 0x00, Key: strings.Repeat("k", 251)}.AppendTo(nil), harness.Packet{Op: 0x50, Key: strings.Repeat("k", 251)}.AppendTo(nil),
	}
	// Try each opcode with missing or extra fields. Skip the cases in which memcached consumes a
	// different number of bytes (see docs/reference/PROTOCOL.md), because it would wait for more.
	for op := range byte(0x25) {
		for _, p := range []harness.Packet{{}, {Key: "k"}, {Extras: "abc", Key: "k"}, {Extras: "abc"}, {Value: "v"}} {
			p.Op = op
			unknown, serverSpecific := op == 0x1b || op == 0x1f, op == binaryStat || op == binaryVersion
			if unknown && p.Key+p.Extras != "" || serverSpecific && p.Key+p.Extras == "" {
				continue
			}
			requests = append(requests, p.AppendTo(nil))
		}
	}
	for _, r := range requests {
		// A malformed request closes the connection. After a valid one, quit closes it.
		request := slices.Concat(noop, r, harness.Packet{Op: binaryQuit, Opaque: 7}.AppendTo(nil))
		if want, got := send(reference, request), send(subject, request); want != got {
			t.Errorf("%q\nwant %q\n got %q", r, want, got)
		}
	}
}
