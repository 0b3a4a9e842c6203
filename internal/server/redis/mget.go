package redis

import (
	"errors"

	"unkai"
	"unkai/internal/core/access"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// An MGET of several records needs no steps. Its reads form batches, and their values are encoded as they arrive.
//
// Libraries take an error in an array for a miss, so a failure must replace the whole reply. The reply therefore stays
// in a buffer until it is complete. While memory is scarce, a large one is sent as it grows, and a failure then closes
// the connection.

// mgetReply is the reply to the running MGET.
type mgetReply struct {
	encoded     []byte // The part that has not been sent
	memory      reservation
	isStreaming bool
	failure     resp.Value // The first error
}

// maxElementOverhead is the length of a bulk string's header and trailer.
const maxElementOverhead = 16

func (c *conn) runMGet(args [][]byte) {
	keys := make([][]byte, len(args)-1)
	for i, name := range args[1:] {
		var failure resp.Value
		keys[i], failure = c.resolveKey(name, access.Read)
		if failure.IsError() {
			c.addReply(failure)
			return
		}
	}
	c.runSteps()
	r := mgetReply{encoded: resp.AppendHeader(c.mgetBuffer[:0], '*', int64(len(keys)))}
	defer func() { r.memory.release(c.Conn) }()
	for first := 0; first < len(keys) && !r.failure.IsError() && !c.Quit; first += frontend.MaxOps {
		if first > 0 && !r.isStreaming && c.MustInterrupt() {
			r.failure = notApplied(frontend.ErrDraining)
			break
		}
		c.readElements(&r, keys[first:min(first+frontend.MaxOps, len(keys))])
	}
	switch {
	case c.Quit: // The client is gone, or has a part of the reply
	case r.failure.IsError():
		c.addReply(r.failure)
	default:
		c.sendEncoded(&r)
	}
	if cap(r.encoded) <= frontend.SmallBuffer {
		c.mgetBuffer = r.encoded
	}
}

func (c *conn) readElements(r *mgetReply, keys [][]byte) {
	defer c.Batch.Reset()
	for _, key := range keys {
		c.Batch.Add().Key = key
	}
	c.Execute(func(i int) {
		op, res := &c.Batch.Ops[i], &c.Batch.Results[i]
		c.Counts.RecordResult(op, res)
		if res.Err != nil {
			res.Status = unkai.Failed
			c.s.front.RecordFailure(&c.Counts, op, res)
		}
		switch {
		case r.failure.IsError():
		case res.Err == nil:
			c.addElement(r, res)
		case r.isStreaming:
			c.CloseOnFailure(errors.New(string(describeFailure(res).Bytes)))
		default:
			r.failure = describeFailure(res)
		}
	})
}

func (c *conn) addElement(r *mgetReply, res *unkai.Result) {
	element := resp.Null
	if res.Status == unkai.OK && rediskey.IsString(res.Item.Flags) {
		element = resp.Bulk(res.Item.Value)
	}
	size := len(r.encoded) + len(element.Bytes) + maxElementOverhead
	if !r.isStreaming && size > frontend.SmallBuffer && c.s.shared.Memory.IsScarce() {
		r.isStreaming = true
		c.sendEncoded(r)
		r.encoded = nil
		r.memory.release(c.Conn)
	}
	if r.isStreaming {
		c.writeReply(&element)
		return
	}
	if size > cap(r.encoded) && !c.growEncoded(r, size) {
		r.failure = noMemory
		return
	}
	r.encoded = element.Append(r.encoded, c.version)
}

// growEncoded makes space for size bytes, if the account has it.
func (c *conn) growEncoded(r *mgetReply, size int) bool {
	size = max(size, frontend.SmallBuffer, 2*len(r.encoded))
	if !r.memory.grow(c.Conn, frontend.ChargedBytes(size)-r.memory.bytes) {
		return false
	}
	r.encoded = append(make([]byte, 0, size), r.encoded...)
	return true
}

// sendEncoded passes the buffered part of the reply to the connection. It returns when the buffer is free again.
func (c *conn) sendEncoded(r *mgetReply) {
	c.AppendValue(r.encoded)
	r.encoded = r.encoded[:0]
	if c.FlushValues() {
		c.FlushIfFull()
	}
}
