package redis

import (
	"bytes"
	"encoding/binary"
	"errors"
	"slices"

	"unkai"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/core/wire"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
)

// A peer.MsgRedis request consists of wireVersion, a key, the sender's maximum value size, and tasks.
// The response has one outcome for each task.
const wireVersion = 1

const (
	// A request of this size does not move to the connection for bulk data.
	maxForwardedBytes = peer.LargeBodyLen
	// maxForwardedReplyBytes leaves space in a response for the errors that replace further replies.
	maxForwardedReplyBytes = peer.MaxBodyLen / 2
	maxReplyDepth          = 256
)

func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendLen(dst []byte, n int) []byte { return binary.AppendUvarint(dst, uint64(n)) }

// readLen reads the length of a list whose elements have at least one byte each.
func readLen(r *wire.Reader) int {
	n := r.Uvarint()
	if n > uint64(r.Len()) {
		r.Fail()
		return 0
	}
	return int(n)
}

func appendArgs(dst []byte, args [][]byte) []byte {
	dst = appendLen(dst, len(args))
	for _, arg := range args {
		dst = wire.AppendBytes(dst, arg)
	}
	return dst
}

func readArgs(r *wire.Reader) [][]byte {
	args := make([][]byte, readLen(r))
	for i := range args {
		args[i] = r.Bytes()
	}
	return args
}

// encodeTasks returns a request with the first n tasks. It stops at a task that does not fit or
// cannot be forwarded.
func encodeTasks(key []byte, tasks []*task) (request []byte, n int) {
	request = appendLen(wire.AppendKey([]byte{wireVersion}, key), tasks[0].maxValueLen)
	var sent []string // The SHA-1 of each script in the request
	for ; n < len(tasks) && tasks[n].canForward(); n++ {
		t := tasks[n]
		next := appendBool(appendBool(request, t.isExec), t.watched != nil)
		if t.watched != nil {
			next = binary.AppendVarint(wire.AppendU64(next, t.watched.cas), t.watched.expiry)
		}
		next = appendLen(next, len(t.calls))
		for _, c := range t.calls {
			if next = appendCall(next, c, &sent); len(next) > maxForwardedBytes {
				return request, n
			}
		}
		request = next
	}
	return request, n
}

// appendCall encodes a script as an empty command and an index into sent. The source follows the
// first use of an index.
func appendCall(dst []byte, c call, sent *[]string) []byte {
	s := c.script
	if dst = appendArgs(dst, c.args); s == nil {
		return dst
	}
	if i := slices.Index(*sent, s.sha); i >= 0 {
		dst = appendLen(dst, i)
	} else {
		dst = wire.AppendBytes(appendLen(dst, len(*sent)), s.source)
		*sent = append(*sent, s.sha)
	}
	dst = wire.AppendBytes(appendBool(dst, s.readOnly), s.keyName)
	dst = binary.AppendVarint(dst, s.keyTime/1000)
	return appendArgs(appendArgs(dst, s.keys), s.args)
}

// decodeTasks returns at least one task. The tasks alias request.
func decodeTasks(request []byte, scripts Scripts) (tasks []*task, _ error) {
	r := wire.NewReader(request)
	format, key, maxValueLen := r.U8(), r.Key(), min(r.Uvarint(), unkai.MaxValueLen)
	if format != wireVersion || len(key) == 0 || len(key) > unkai.MaxKeyLen || r.Len() == 0 || r.Len() > 2*maxForwardedBytes {
		r.Fail()
	}
	var loaded []scriptCall
	for r.Len() > 0 {
		t := &task{key: key, maxValueLen: int(maxValueLen), isForwarded: true, isExec: r.U8() != 0}
		if r.U8() != 0 {
			t.watched = &version{cas: r.U64(), expiry: r.Varint()}
		}
		for n := readLen(r); n > 0 && !r.Failed(); n-- {
			t.calls = append(t.calls, readCall(r, scripts, &loaded))
		}
		tasks = append(tasks, t)
	}
	return tasks, r.Finish()
}

// readCall fails r if this release cannot run the call.
func readCall(r *wire.Reader, scripts Scripts, loaded *[]scriptCall) (c call) {
	if c.args = readArgs(r); len(c.args) > 0 {
		if c.cmd = rediscmd.Lookup(c.args[0]); c.cmd == nil || c.cmd.Class != rediscmd.Keyed || !c.cmd.AcceptsLen(len(c.args)) {
			r.Fail()
		}
		return c
	}
	i := r.Uvarint()
	if i == uint64(len(*loaded)) {
		source := r.Bytes()
		if sha, _, err := scripts.Load(source); err == nil {
			*loaded = append(*loaded, scriptCall{sha: sha, source: source})
		}
	}
	if i >= uint64(len(*loaded)) {
		r.Fail()
		return c
	}
	s := (*loaded)[i]
	s.readOnly = r.U8() != 0
	s.keyName, s.keyTime = r.Bytes(), r.Varint()*1000
	s.keys, s.args = readArgs(r), readArgs(r)
	c.script = &s
	return c
}

func encodeOutcomes(tasks []*task) (response []byte) {
	for _, t := range tasks {
		if t.err == nil && len(response)+sizeOf(t.reply) > maxForwardedReplyBytes {
			t.loseReply(frontend.ErrNoBufferMemory)
		}
		response = appendBool(appendBool(append(response, byte(t.status)), t.wrote), t.logged)
		if t.err != nil {
			response = wire.AppendBytes(response, []byte(t.err.Error()))
		} else {
			response = appendValue(response, t.reply)
		}
	}
	return response
}

func decodeOutcomes(response []byte, tasks []*task) error {
	r := wire.NewReader(response)
	for _, t := range tasks {
		t.outcome = outcome{status: unkai.Status(r.U8()), wrote: r.U8() != 0, logged: r.U8() != 0}
		if t.status == unkai.Failed || t.status == unkai.InDoubt {
			t.err = errors.New(string(r.Bytes()))
		} else {
			t.reply = readValue(r, 0)
		}
	}
	return r.Finish()
}

func appendValue(dst []byte, v resp.Value) []byte {
	dst = binary.AppendVarint(append(dst, byte(v.Kind)), v.Int)
	dst = appendLen(wire.AppendBytes(dst, v.Bytes), len(v.Elems))
	for _, elem := range v.Elems {
		dst = appendValue(dst, elem)
	}
	return dst
}

// readValue copies the value, so that one slow client does not keep the whole response in memory.
func readValue(r *wire.Reader, depth int) resp.Value {
	v := resp.Value{Kind: resp.Kind(r.U8()), Int: r.Varint(), Bytes: bytes.Clone(r.Bytes())}
	if depth > maxReplyDepth {
		r.Fail()
	}
	for n := readLen(r); n > 0 && !r.Failed(); n-- {
		v.Elems = append(v.Elems, readValue(r, depth+1))
	}
	return v
}
