package redis

import (
	"bytes"
	"net"
	"slices"
	"strings"
	"time"

	"unkai/internal/core/access"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// step produces one reply. Exactly one of cmd, procedure and reply is set.
//
// A connection turns each request into a step and appends it to c.steps. runSteps runs the pending steps
// together, and sends their replies in order. A command becomes a kv.Op if one operation has its
// effect, and a procedure (procedure.go) otherwise. A frontend.Stage decides which steps may run
// together. Its keys are record IDs. If it rejects a step, endStage runs the pending ones first.
type step struct {
	cmd       *rediscmd.Command // The step has an operation in the batch
	args      [][]byte
	procedure *procedure
	reply     *resp.Value
	cached    *cachedCollection // For cmd's key, if any
}

func (c *conn) addReply(reply resp.Value) {
	c.steps = append(c.steps, step{reply: &reply, args: c.request})
}

// addLargeReply is addReply for a request that has no effect and may have a large reply. It sends such
// a reply at once, so that a pipeline does not accumulate them.
func (c *conn) addLargeReply(reply resp.Value) {
	var memory reservation
	defer memory.release(c.Conn)
	if !memory.grow(c.Conn, sizeOf(reply)) {
		reply = noMemory
	}
	c.addReply(reply)
	if memory.charged() > 0 {
		c.runSteps()
	}
}

// resolveKey returns the stored key for a key of the current database, or an error.
func (c *conn) resolveKey(name []byte, required access.Permission) (key []byte, failure resp.Value) {
	key, err := rediskey.EncodeUnder(c.s.KeyPrefix, c.db, name)
	switch {
	case err != nil:
		return nil, rediscmd.Unsupported(err.Error())
	case c.Grant != nil && !c.Grant.AllowsKey(required, key):
		res := c.DeniedResult(strings.Join(required.Names(), " and ") + " this key")
		op := &kv.Op{Key: key}
		if required != access.Read {
			op.Kind = kv.Set
		}
		c.s.front.RecordFailure(&c.Counts, op, res)
		return nil, describeFailure(res)
	}
	return key, resp.Null
}

// planCommand checks a command with one key, and fills in a zero Op. If the command needs a procedure, isOp is
// false and only op.Key is valid.
func (c *conn) planCommand(op *kv.Op, cmd *rediscmd.Command, args [][]byte) (isOp bool, failure resp.Value) {
	isOp = cmd.ToOp(op, args, c.s.timeSource)
	required := cmd.Permission
	if isOp {
		required = access.RequiredPermissions(op)
	}
	op.Key, failure = c.resolveKey(args[1], required)
	if failure.IsError() {
		return false, failure
	}
	isConditional := !isOp || op.Kind == kv.Add || op.Kind == kv.Replace
	switch {
	case len(op.Value) > c.s.frontConfig.MaxValueLen:
		c.Counts[frontend.StoreTooLarge]++
		return false, rediscmd.TooLarge
	case isConditional && c.s.isEventual(op.Key): // A condition can hold on both sides of a partition
		return false, notStrong
	}
	return isOp, resp.Null
}

// addCommand adds the step for a command with one key. It plans the operation in the batch, because most
// commands join the current stage. Otherwise it removes the operation again.
func (c *conn) addCommand(cmd *rediscmd.Command, args [][]byte) {
	op := c.Batch.Add()
	isOp, failure := c.planCommand(op, cmd, args)
	id := c.s.recordID(op.Key)
	var cached *cachedCollection
	if isOp && cmd.ParsesValue() {
		cached = c.s.offerCached(op)
	}
	// An EXPIRE counts as a part of the preceding command on its record, so that pairs of INCR and EXPIRE share a
	// stage.
	followsOnRecord := c.stage.EndsWith(id)
	if isOp && ((op.Kind == kv.Touch && followsOnRecord) || c.stage.Join(id, frontend.ClassOf(op))) {
		c.steps = append(c.steps, step{cmd: cmd, args: args, cached: cached})
		return
	}
	// Take the operation out of the batch, which endStage would run.
	planned := *op
	c.Batch.Ops = c.Batch.Ops[:len(c.Batch.Ops)-1]
	switch {
	case failure.IsError():
		c.addReply(failure)
	case isOp:
		c.endStage()
		c.stage.Join(id, frontend.ClassOf(&planned))
		*c.Batch.Add() = planned
		c.steps = append(c.steps, step{cmd: cmd, args: args, cached: cached})
	default:
		c.addProcedure(newProcedure(id, call{cmd: cmd, args: args, db: c.db}))
	}
}

func (c *conn) addProcedure(proc *procedure) {
	proc.isEventual = c.s.isEventual(proc.key)
	// Earlier writes to an always-writable key cannot become procedures, so they must finish first.
	waitsForOps := proc.isEventual && len(c.Batch.Ops) > 0
	// The writes of a stage with several records run under one hold, which lasts until its last script has run. The
	// stage therefore ends at maxHeldScripts writing scripts.
	isHoldFull := c.heldScripts >= maxHeldScripts && c.stage.HasOtherKey(proc.key)
	// Procedures on different records share a stage only if they have the same commands, as in a series of HSETs. A
	// different one may release a lock, so it must wait for them.
	class := frontend.FirstProcedure
	if len(c.procedures) > 0 && !slices.EqualFunc(proc.calls, c.procedures[0].calls, isSameCall) {
		class = frontend.OtherProcedure
	}
	if waitsForOps || isHoldFull || !c.stage.Join(proc.key, class) {
		c.endStage()
		c.stage.Join(proc.key, frontend.FirstProcedure)
	}
	for _, call := range proc.calls {
		if call.script != nil && call.mayWrite() {
			c.heldScripts++
		}
	}
	c.steps = append(c.steps, step{procedure: proc, args: c.request})
	c.procedures = append(c.procedures, proc)
}

func isSameCall(a, b call) bool {
	return a.cmd == b.cmd && (a.script == nil || a.script.sha == b.script.sha)
}

// endStage runs the pending steps before one that must wait for them.
func (c *conn) endStage() { c.RunStage(&c.exchange.replyDelay, c.runSteps) }

// runSteps runs the pending steps, first the procedures and then the operations, and delivers their
// replies in order.
func (c *conn) runSteps() {
	defer c.resetSteps()
	if c.HasEnded() {
		return
	}
	if len(c.procedures) > 0 {
		c.convertOpsToProcedures()
		for _, proc := range c.procedures {
			proc.budget = overdraft{c.Admission().Memory} // May exceed the memory limit instead of waiting
			proc.keyContext.gatewayPrefix = c.s.KeyPrefix
			if c.Grant != nil && proc.hasScript() { // The keys of commands have been checked
				proc.keyContext.allowed = c.Grant.Prefixes
			}
		}
		start := c.s.front.Uptime()
		c.RunCommand(func() { c.s.runInOrder(c.Conn, c.procedures) })
		c.countProcedures(c.s.front.Uptime() - start)
	}
	pending := c.deliverFinished(c.steps)
	c.Execute(func(i int) {
		c.deliverResult(&pending[0], &c.Batch.Ops[i], &c.Batch.Results[i])
		pending = c.deliverFinished(pending[1:])
	})
	c.FlushValues()
}

func (c *conn) resetSteps() {
	for _, proc := range c.procedures {
		proc.memory.release(c.Conn)
	}
	for i := range c.steps {
		c.steps[i].cached.release()
	}
	clear(c.steps)
	clear(c.procedures)
	c.steps, c.procedures = c.steps[:0], c.procedures[:0]
	c.stage, c.heldScripts = frontend.Stage{}, 0
	c.Batch.Reset()
}

// convertOpsToProcedures converts the operations on records that also have a procedure. That keeps
// each record's steps in order, and commits them together.
func (c *conn) convertOpsToProcedures() {
	ops := c.Batch.Ops
	if len(ops) == 0 {
		return
	}
	queued := make(map[string]bool, len(c.procedures))
	for _, proc := range c.procedures {
		queued[string(proc.key)] = !proc.isEventual // A procedure cannot write an always-writable key
	}
	c.Batch.Ops, c.procedures = ops[:0], c.procedures[:0]
	for i := range c.steps {
		s := &c.steps[i]
		if s.cmd != nil {
			if id := c.s.recordID(ops[0].Key); queued[string(id)] {
				s.cached.release()
				*s = step{procedure: newProcedure(id, call{cmd: s.cmd, args: s.args, db: c.db}), args: s.args}
			} else {
				c.Batch.Ops = append(c.Batch.Ops, ops[0])
			}
			ops = ops[1:]
		}
		if s.procedure != nil {
			c.procedures = append(c.procedures, s.procedure)
		}
	}
}

// countProcedures records each finished procedure as one get or set, however often it ran.
func (c *conn) countProcedures(elapsed time.Duration) {
	op, res := &c.countedOp, &c.countedResult
	for _, proc := range c.procedures {
		proc.describe(op, res)
		c.Counts[frontend.RedisRetries] += int64(proc.conflicts)
		c.Counts.RecordResult(op, res)
		c.ObserveLatency(op.Kind, elapsed)
		if proc.err != nil {
			c.s.front.RecordFailure(&c.Counts, op, res)
			proc.reply = describeFailure(res)
		}
	}
	op.Key = nil // A pooled workspace must not retain the input
}

// deliverFinished delivers the replies of the steps before the next operation, and returns the rest.
func (c *conn) deliverFinished(steps []step) []step {
	for ; len(steps) > 0 && steps[0].cmd == nil; steps = steps[1:] {
		if proc := steps[0].procedure; proc != nil {
			c.deliver(steps[0].args, &proc.reply, proc.wrote && proc.status != kv.Failed)
		} else {
			c.deliver(steps[0].args, steps[0].reply, false /* mayHaveWritten */)
		}
		c.FlushIfFull()
	}
	return steps
}

func (c *conn) deliverResult(s *step, op *kv.Op, res *kv.Result) {
	c.Counts.RecordResult(op, res)
	var reply resp.Value
	if res.Err == nil {
		reply = c.buildReply(s, op, res)
	} else {
		if !s.cmd.Writes() { // A read changes nothing, so it is never reported as in doubt
			res.Status = kv.Failed
		}
		c.s.front.RecordFailure(&c.Counts, op, res)
		reply = describeFailure(res)
	}
	if c.listing.Len > 0 { // buildReply has left the elements of a long reply there
		c.writeListing(reply)
	} else {
		c.deliver(s.args, &reply, s.cmd.Writes() && (res.Status == kv.OK || res.Status == kv.InDoubt))
	}
	c.replyMemory.release()
}

// buildReply returns the reply for a result, and leaves its elements reserved in c.replyMemory or in c.listing.
// Their bytes belong to the batch or to the cache of collections. Only reads return elements, so a failure is
// "not applied".
func (c *conn) buildReply(s *step, op *kv.Op, res *kv.Result) resp.Value {
	m := &c.replyMemory
	options := rediscmd.ReplyOptions{Memory: m}
	if c.merger == nil {
		options.Listing = &c.listing
	}
	if res.HasKnownValue && s.cached != nil { // The cached collection is current, so the replicas have sent no value
		options.Decoded = s.cached.decoded
	} else if s.cmd.ParsesValue() {
		c.s.updateCache(s.cached, op.Key, res)
	}
	// Reply must not wait for memory. If it runs short, wait here for the missing bytes and build the reply again.
	m.consumer, m.mayWait = c.Admission().Memory, true
	for {
		reply := s.cmd.Reply(res, s.args, c.s.queues.newEnv, options)
		if !m.hasFailed() {
			return reply
		}
		if !c.Reserve(m.used - m.reserved) {
			return noMemory
		}
		m.reserved, m.used = m.used, 0
	}
}

// deliver passes a step's reply to the client, or to the merger that joins the replies of a request such as DEL.
// If one step fails and any may have written, the merger reports the request as partly applied.
func (c *conn) deliver(request [][]byte, reply *resp.Value, mayHaveWritten bool) {
	if c.merger == nil {
		c.respond(request, reply)
	} else {
		c.mergeReply(c.merger, reply, mayHaveWritten)
	}
}

// runOp runs and counts one operation while no steps are pending. The caller owns the result's value.
func (c *conn) runOp(op kv.Op) (res kv.Result) {
	defer c.Batch.Reset()
	*c.Batch.Add() = op
	res = kv.Result{Status: kv.Failed, Err: net.ErrClosed} // Unless it runs
	c.Execute(func(int) {
		res = c.Batch.Results[0]
		res.Item.Value = bytes.Clone(res.Item.Value)
	})
	c.Batch.Ops[0].Value = nil // The pooled batch must not keep it in memory
	c.Counts.RecordResult(&op, &res)
	if res.Err != nil {
		c.s.front.RecordFailure(&c.Counts, &op, &res)
	}
	return res
}
