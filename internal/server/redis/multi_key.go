package redis

import (
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// merger collects the replies to the steps of a request with several keys. Such a request, DEL for example, runs
// as one step per key, because each key may have other replicas.
type merger struct {
	memory         reservation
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
// It stops at the first failure.
func (c *conn) runMerged(n int, addStep func(i int), merge func([]resp.Value) resp.Value) {
	m := &merger{replies: make([]resp.Value, 0, n)}
	c.runSteps()
	defer m.memory.release(c.Conn)
	c.collectReplies(m, n, addStep)
	switch {
	case c.Quit: // The client is gone
	case !m.failure.IsError():
		c.addReply(merge(m.replies))
	case m.mayHaveWritten:
		c.addReply(partlyApplied(m.failure))
	default:
		c.addReply(m.failure)
	}
	if m.memory.charged() > 0 {
		c.runSteps() // While its memory is still reserved
	}
}

// mergeReply keeps the reply to a step.
func (c *conn) mergeReply(m *merger, reply *resp.Value, mayHaveWritten bool) {
	if m.failure.IsError() {
		m.add(resp.Null, mayHaveWritten)
		return
	}
	kept, ok := m.memory.keep(c.Conn, *reply)
	if !ok {
		kept = noMemory
	}
	m.add(kept, mayHaveWritten)
}

// collectReplies runs the n steps of m. While c.merger is set, runSteps passes each reply to mergeReply instead of
// the client, so the steps of earlier requests must have run. addStep itself runs the pending steps if the new
// one needs another stage.
func (c *conn) collectReplies(m *merger, n int, addStep func(i int)) {
	c.merger = m
	for i := 0; i < n && !m.failure.IsError() && !c.Quit; i++ {
		if c.MustInterrupt() && i > 0 {
			m.failure = notApplied(frontend.ErrDraining)
			break
		}
		addStep(i)
		if len(c.steps) == frontend.MaxOps {
			c.runSteps()
		}
	}
	if m.failure.IsError() {
		c.resetSteps() // Discard the queued steps, which must not run after a failure
	}
	c.runSteps()
	c.merger = nil
}

// runMultiKey runs a command with several keys. Unless one group holds them all, it runs key by key, and is not atomic.
func (c *conn) runMultiKey(cmd *rediscmd.Command, args [][]byte) {
	switch group, failure := c.planInGroup(cmd, args); {
	case failure.IsError():
		c.addReply(failure)
		return
	case group != nil:
		c.addProcedure(newProcedure(group, call{cmd: cmd, args: args, db: c.db}))
		return
	case cmd.Handle != nil: // RENAME and RENAMENX
		cmd.Handle(c, args)
		return
	case cmd.Name == "mget":
		c.runMGet(args)
		return
	case cmd.Merge == nil:
		c.addReply(notSplit)
		return
	}
	requests := cmd.Split(args)
	op := new(kv.Op)
	for _, request := range requests { // Change nothing if any key is invalid or forbidden
		*op = kv.Op{}
		if _, failure := c.planCommand(op, cmd, request); failure.IsError() {
			c.addReply(failure)
			return
		}
		// Clients expect such a command to change its keys together. It runs key by key only for evictable
		// keys, or with Settings.NonAtomic.
		if cmd.IsAtomic && !c.s.allowsNonAtomic(op.Key) {
			c.addReply(notAtomic)
			return
		}
	}
	c.runMerged(len(requests), func(i int) { c.addCommand(cmd, requests[i]) }, cmd.Merge)
}
