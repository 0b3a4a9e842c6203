package memcache

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
)

// frame is a request or reply of the binary protocol.
type frame struct {
	op                 byte
	status             status
	extras, key, value string
	opaque             uint32
	cas                uint64
}

func (f frame) encode(magic byte) string {
	b := []byte{magic, f.op, byte(len(f.key) >> 8), byte(len(f.key)), byte(len(f.extras)), 0, 0, byte(f.status)}
	b = binary.BigEndian.AppendUint32(b, uint32(len(f.extras)+len(f.key)+len(f.value)))
	b = binary.BigEndian.AppendUint32(b, f.opaque)
	b = binary.BigEndian.AppendUint64(b, f.cas)
	return string(b) + f.extras + f.key + f.value
}

func encodeRequests(frames ...frame) string {
	var b strings.Builder
	for _, f := range frames {
		b.WriteString(f.encode(requestMagic))
	}
	return b.String()
}

func encodeReplies(frames ...frame) string {
	var b strings.Builder
	for _, f := range frames {
		b.WriteString(f.encode(responseMagic))
	}
	return b.String()
}

const (
	opGet, opSet, opDelete, opIncr, opSetQ, opGetKQ, opTouch, opGATQ = 0x00, 0x01, 0x04, 0x05, 0x11, 0x0d, 0x1c, 0x1e

	noExtras = "\x00\x00\x00\x00\x00\x00\x00\x00"                                 // Extras of a set: flags and exptime
	byOne    = "\x00\x00\x00\x00\x00\x00\x00\x01" + noExtras + "\xff\xff\xff\xff" // Extras of an incr
)

// Quiet requests get a reply only on failure, and all replies keep the request order.
func TestBinaryRepliesKeepTheirOrder(t *testing.T) {
	c := startServer(t, nil).dial(t)
	c.send(encodeRequests(
		frame{op: opSetQ, extras: "\x00\x00\x00\x07\x00\x00\x00\x00", key: "a", value: "41", opaque: 1},
		frame{op: opGetKQ, key: "b", opaque: 2}, frame{op: opGetKQ, key: "a", opaque: 3},
		frame{op: opStat, key: "x", opaque: 4}, frame{op: 0x12, extras: noExtras, key: "a", opaque: 5},
		frame{op: opIncr, extras: byOne, key: "a", opaque: 6}, frame{op: opIncr, extras: byOne, key: "b", opaque: 7},
		frame{op: opVersion, opaque: 8}, frame{op: opFlushQ, opaque: 9}, frame{op: opGet, key: "a", opaque: 1 << 31}, frame{op: opNoop},
	))
	c.want(encodeReplies(
		frame{op: opGetKQ, extras: "\x00\x00\x00\x07", key: "a", value: "41", opaque: 3, cas: 1},
		frame{op: opStat, key: "section", value: "x", opaque: 4}, frame{op: opStat, opaque: 4},
		frame{op: 0x12, status: keyExists, value: "Data exists for key.", opaque: 5},
		frame{op: opIncr, value: "\x00\x00\x00\x00\x00\x00\x00\x2a", opaque: 6, cas: 5},
		frame{op: opIncr, status: keyNotFound, value: "Not found", opaque: 7},
		frame{op: opVersion, value: protocolVersion, opaque: 8},
		frame{op: opGet, status: keyNotFound, value: "Not found", opaque: 1 << 31}, frame{op: opNoop},
	))
}

func TestFirstByteSelectsProtocol(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	c.send("mn\r\n\x80\x0b\r\nmn\r\n")
	c.want("MN\r\nERROR\r\nMN\r\n")
	c = h.dial(t)
	c.send(encodeRequests(frame{op: opNoop}) + "flush_all\r\n" + encodeRequests(frame{op: opNoop}))
	c.wantThenEOF(encodeReplies(frame{op: opNoop}))
}

// Invalid lengths in a header close the connection, because the following bytes could be anything.
func TestInvalidLengthsCloseConnection(t *testing.T) {
	h := startServer(t, nil)
	header := func(op byte, key uint16, extras byte, body uint32) string {
		b := []byte(encodeRequests(frame{op: op}))
		binary.BigEndian.PutUint16(b[2:], key)
		b[4] = extras
		binary.BigEndian.PutUint32(b[8:], body)
		return string(b)
	}
	for _, c := range []struct {
		send string
		want status
	}{
		{header(opGet, 10, 0, 5), unknownOpcode}, {header(opSet, 10, 8, 12), unknownOpcode}, {header(opGet, 65535, 255, 0), unknownOpcode},
		{header(opGet, 251, 0, 251), badArguments}, {header(0x77, 251, 0, 251), badArguments},
		{header(opSet, 1, 8, 1<<32-1), badArguments}, {header(0x77, 0, 0, 1<<31), badArguments},
		{header(opGet, 0, 0, 0), badArguments}, {header(opGet, 1, 4, 5), badArguments}, {header(opGet, 1, 0, 2), badArguments},
		{header(opSet, 1, 0, 9), badArguments}, {header(opSet, 0, 8, 9), badArguments}, {header(opIncr, 1, 20, 22), badArguments},
		{header(opFlush, 0, 3, 3), badArguments}, {header(opFlush, 0, 0, 1), badArguments}, {header(opStat, 0, 0, 1), badArguments},
		{header(opNoop, 1, 0, 1), badArguments}, {header(opTouch, 1, 4, 6), badArguments}, {header(opSASLStart, 0, 0, 0), badArguments},
	} {
		conn := h.dial(t)
		conn.send(encodeRequests(frame{op: opVersion}) + c.send)
		conn.wantThenEOF(encodeReplies(frame{op: opVersion, value: protocolVersion}, frame{op: c.send[1], status: c.want, value: statusTexts[c.want]}))
	}
}

func TestRejectedPacketsAreSkipped(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.MaxValueLen = 1000 })
	c := h.dial(t)
	big := strings.Repeat("x", 50_000)
	c.send(encodeRequests(
		frame{op: opSet, extras: noExtras, key: "k", value: "a"}, frame{op: opSet, extras: noExtras, key: "k", value: big},
		frame{op: opSetQ, extras: noExtras, key: "k", value: big}, frame{op: 0x77, extras: "abc", key: "k", value: big},
		frame{op: opSASLStart, key: "PLAIN", value: "\x00a\x00b"}, frame{op: opSASLList}, frame{op: opGet, key: "k"},
	))
	c.want(encodeReplies(
		frame{op: opSet, cas: 1}, frame{op: opSet, status: valueTooLarge, value: "Too large."}, frame{op: opSetQ, status: valueTooLarge, value: "Too large."},
		frame{op: 0x77, status: unknownOpcode, value: "Unknown command"}, frame{op: opSASLStart, status: unknownOpcode, value: "Unknown command"},
		frame{op: opSASLList, status: unknownOpcode, value: "Unknown command"}, frame{op: opGet, extras: "\x00\x00\x00\x00", value: "a", cas: 1},
	))
}

func TestBinaryWriteRejectedAtBufferLimit(t *testing.T) {
	h := startServer(t, func(c *frontend.Config) { c.Memory = account.New(100_000) })
	big := frame{op: opSet, extras: noExtras, key: "k", value: strings.Repeat("v", 200_000), opaque: 7}
	c := h.dial(t)
	c.send(encodeRequests(big, frame{op: opNoop}))
	c.want(encodeReplies(frame{op: opSet, status: outOfMemory, value: "Out of memory allocating item", opaque: 7}, frame{op: opNoop}))
	big.op = opSetQ // Client libraries skip errors of quiet requests
	c = h.dial(t)
	c.send(encodeRequests(frame{op: opNoop}, big, frame{op: opNoop}))
	c.wantThenEOF(encodeReplies(frame{op: opNoop}))
}

// As in the text protocol, the connection closes where client libraries would skip an error or
// treat it as a miss.
func TestBinaryFailures(t *testing.T) {
	h := startFailingServer(t, func(c *frontend.Config) {
		c.Flush = func(context.Context, bulkdelete.FlushRequest) error { return errors.New("no quorum") }
	})
	good := frame{op: opGet, key: "good"}
	found := frame{op: opGet, extras: "\x00\x00\x00\x00", value: "1", cas: 1}
	for _, f := range []frame{
		{op: 0x0c, key: "bad"}, {op: opGetKQ, key: "bad"}, {op: 0x23, extras: "\x00\x00\x00\x00", key: "bad"}, {op: opGATQ, extras: "\x00\x00\x00\x00", key: "bad"},
		{op: opSetQ, extras: noExtras, key: "bad"}, {op: 0x14, key: "bad"}, {op: 0x15, extras: byOne, key: "bad"}, {op: opFlushQ},
	} {
		c := h.dial(t)
		c.send(encodeRequests(good, f, good, frame{op: opNoop}))
		c.wantThenEOF(encodeReplies(found))
	}
	c := h.dial(t)
	for _, f := range []frame{
		{op: opSet, extras: noExtras, key: "bad"}, {op: opDelete, key: "bad"}, {op: opIncr, extras: byOne, key: "bad"},
		{op: opTouch, extras: "\x00\x00\x00\x00", key: "bad"}, {op: opGet, key: "bad"}, {op: 0x1d, extras: "\x00\x00\x00\x00", key: "bad"},
	} {
		c.send(encodeRequests(f, good))
		c.want(encodeReplies(frame{op: f.op, status: internalError, value: "not applied: no disk"}, found))
	}
	c.send(encodeRequests(frame{op: opFlush}))
	c.want(encodeReplies(frame{op: opFlush, status: internalError, value: "in doubt: no quorum"}))
	h.handler.mu.Lock()
	h.handler.fail = &kv.Result{Status: kv.Failed, Err: fmt.Errorf("x: %w", fakeFullError("out of memory storing object"))}
	h.handler.mu.Unlock()
	c.send(encodeRequests(frame{op: opSet, extras: noExtras, key: "bad"}))
	c.want(encodeReplies(frame{op: opSet, status: outOfMemory, value: "Out of memory allocating item"}))
}

// A binary exptime is unsigned, so a value that the text protocol treats as negative is a date.
func TestBinaryExpiry(t *testing.T) {
	h := startServer(t, nil)
	c := h.dial(t)
	for extras, wantHit := range map[string]bool{"\x00\x00\x00\x00": true, "\x00\x27\x8d\x00": true, "\x00\x27\x8d\x01": false, "\xff\xff\xff\xfe": true, "\xff\xff\xff\xff": true} {
		c.send(encodeRequests(frame{op: opSetQ, extras: "\x00\x00\x00\x00" + extras, key: "k"}, frame{op: opGetKQ, key: "k"}, frame{op: opNoop}))
		got := make([]byte, headerLen)
		if _, err := c.Read(got); err != nil {
			t.Fatal(err)
		}
		if (got[1] == opGetKQ) != wantHit {
			t.Errorf("expiry %x: got a reply to opcode %#x", extras, got[1])
		}
		if wantHit {
			c.want("\x00\x00\x00\x00k" + encodeReplies(frame{op: opNoop}))
		}
	}
}

// splitPackets counts the replies in b and fails the test if one is malformed.
func splitPackets(t *testing.T, b string) (n int) {
	for ; len(b) > 0; n++ {
		if len(b) < headerLen || b[0] != responseMagic {
			t.Fatalf("no reply: %q", b)
		}
		key, extras, body := int(binary.BigEndian.Uint16([]byte(b[2:]))), int(b[4]), int(binary.BigEndian.Uint32([]byte(b[8:])))
		if key+extras > body || len(b) < headerLen+body {
			t.Fatalf("a reply with wrong lengths: %q", b)
		}
		b = b[headerLen+body:]
	}
	return n
}

func FuzzBinary(f *testing.F) {
	for op := range byte(0x26) {
		f.Add([]byte(encodeRequests(frame{op: op, key: "k", opaque: 9}, frame{op: opNoop})), uint(30))
		f.Add([]byte(encodeRequests(frame{op: op, extras: "\x00\x00\x00\x01", key: "k"}, frame{op: op, extras: noExtras, key: "k", value: "5"}, frame{op: op})), uint(3))
	}
	f.Add([]byte(encodeRequests(frame{op: opSetQ, extras: noExtras, key: "n", value: "7"}, frame{op: 0x15, extras: byOne, key: "n"}, frame{op: opGetKQ, key: "n"}, frame{op: opNoop}, frame{op: opQuit})), uint(50))
	f.Add([]byte(encodeRequests(frame{op: opSet, extras: noExtras, key: "k", value: strings.Repeat("v", 70_000)}, frame{op: opNoop})), uint(20_000))
	f.Fuzz(func(t *testing.T, in []byte, at uint) {
		if len(in) == 0 || in[0] != requestMagic {
			return
		}
		if bytes.Contains(in, []byte{requestMagic, opStat}) { // Stats depend on the number of reads
			splitPackets(t, serveInput(t, bytes.Clone(in)))
			return
		}
		splitPackets(t, checkSplits(t, in, at))
	})
}
