package redis

import (
	"bytes"
	"math"

	"unkai"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// merger collects the replies to the steps of a request with several keys.
type merger struct {
	replies        []resp.Value
	failure        resp.Value // The first error
	mayHaveWritten bool
}

func (m *merger) add(reply resp.Value, mayHaveWritten bool) {
	m.replies = append(m.replies, reply)
	m.mayHaveWritten = m.mayHaveWritten || mayHaveWritten
	if reply.IsError() && !m.failure.IsError() {
		m.failure = reply
	}
}

// runMerged runs n steps, which addStep adds one at a time, and replies with their merged replies.
// It stops at the first failure. replyBytes estimates the size of each reply.
func (c *conn) runMerged(n, replyBytes int, addStep func(i int), merge func([]resp.Value) resp.Value) {
	c.runSteps()
	before := c.memory
	m := c.collectReplies(n, n*replyBytes, addStep)
	if !m.mayHaveWritten && bytes.Equal(m.failure.Bytes, noMemory.Bytes) { // The values are large, so take turns
		c.s.front.Release(c.memory.charged() - before.charged())
		c.memory = before
		m = c.collectReplies(n, math.MaxInt, addStep)
	}
	switch {
	case c.Quit: // The client is gone
	case !m.failure.IsError():
		c.addReply(merge(m.replies))
	case m.mayHaveWritten:
		c.addReply(partlyApplied(m.failure))
	default:
		c.addReply(m.failure)
	}
}

func (c *conn) collectReplies(n, expectedBytes int, addStep func(i int)) *merger {
	if n > 1 {
		defer c.EndMergedReply(c.BeginMergedReply(expectedBytes))
	}
	m := &merger{replies: make([]resp.Value, 0, n)}
	c.merger = m
	for i := 0; i < n && !m.failure.IsError() && !c.Quit; i++ {
		if addStep(i); len(c.steps) == frontend.MaxOps {
			c.runSteps()
		}
	}
	if m.failure.IsError() {
		c.resetSteps() // The pending step has started a stage, so it must not follow the failed one
	}
	c.runSteps()
	c.merger = nil
	return m
}

// runMultiKey runs a command with several keys, key by key.
func (c *conn) runMultiKey(cmd *rediscmd.Command, args [][]byte) {
	switch {
	case cmd.Handle != nil:
		cmd.Handle(c, args)
		return
	case cmd.Merge == nil:
		c.addReply(notSplit)
		return
	}
	requests := cmd.Split(args)
	op := new(unkai.Op)
	for _, request := range requests { // Change nothing if any key is invalid or forbidden
		*op = unkai.Op{}
		if plan, failure := c.planCommand(op, cmd, request); plan == planRejected {
			c.addReply(failure)
			return
		}
		if cmd.IsAtomic && !c.s.allowsNonAtomic(op.Key) {
			c.addReply(notAtomic)
			return
		}
	}
	replyBytes := valueOverhead
	if cmd.Name == "mget" { // The others return no values
		replyBytes = frontend.SmallBuffer
	}
	c.runMerged(len(requests), replyBytes, func(i int) { c.addCommand(cmd, requests[i]) }, cmd.Merge)
}
