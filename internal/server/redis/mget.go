package redis

import (
	"errors"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// An MGET of several records needs no steps. Its reads form batches, and their values are encoded as they arrive.
//
// Libraries take an error in an array for a miss, so a failure must replace the whole reply. The reply therefore stays
// in a buffer until it is complete. While memory is scarce, a large one is streamed instead, and a failure then closes
// the connection. After such a close, phpredis would send its requests to database 0 (exchange.go). A client that may
// be phpredis and has selected another database therefore always gets a buffered reply.

// mgetReply is the reply to the running MGET.
type mgetReply struct {
	full        [][]byte // The first parts that have not been sent. A large reply is never copied to grow.
	encoded     []byte   // The last part
	size        int      // Of the full parts
	memory      reservation
	isStreaming bool
	failure     resp.Value // The first error
}

const (
	// maxElementOverhead is the length of a bulk string's header and trailer.
	maxElementOverhead = 16
	// maxSpareBytes limits the space that a part leaves for later elements.
	maxSpareBytes = 256 << 10
)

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
	if c.mgetBuffer == nil {
		c.mgetBuffer = make([]byte, 0, frontend.SmallBuffer)
	}
	r := mgetReply{encoded: resp.AppendHeader(c.mgetBuffer, '*', int64(len(keys)))}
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
			res.Status = kv.Failed // A read changes nothing, so it is never reported as in doubt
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

func (c *conn) addElement(r *mgetReply, res *kv.Result) {
	element := resp.Null
	if res.Status == kv.OK && rediskey.IsString(res.Item.Flags) {
		element = resp.Bulk(res.Item.Value)
	}
	needed := len(element.Bytes) + maxElementOverhead
	fits := needed <= cap(r.encoded)-len(r.encoded)
	mayStream := c.isIntroduced || c.db == 0 // The client is not phpredis, or has no database to forget
	if !r.isStreaming && !fits && mayStream && c.s.frontConfig.Memory.IsScarce() {
		r.isStreaming = true
		c.sendEncoded(r)
		r.memory.release(c.Conn)
	}
	if r.isStreaming {
		c.writeReply(&element)
		return
	}
	if !fits && !c.startPart(r, needed) {
		r.failure = noMemory
		return
	}
	r.encoded = element.Append(r.encoded, c.version)
}

// startPart makes space for at least n bytes, if the account has it.
func (c *conn) startPart(r *mgetReply, n int) bool {
	r.size += len(r.encoded)
	if n <= maxSpareBytes/8 { // A part for several elements then wastes at most an eighth
		n = max(8*n, min(r.size, maxSpareBytes), frontend.SmallBuffer)
	}
	if !r.memory.grow(c.Conn, n) {
		return false
	}
	r.full = append(r.full, r.encoded)
	r.encoded = make([]byte, 0, n)
	return true
}

// sendEncoded passes the buffered parts of the reply to the connection. It returns when their memory is free again.
func (c *conn) sendEncoded(r *mgetReply) {
	for _, part := range r.full {
		c.AppendValue(part)
	}
	c.AppendValue(r.encoded)
	r.full, r.encoded = nil, nil
	if c.FlushValues() {
		c.FlushIfFull()
	}
}
