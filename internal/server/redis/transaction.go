package redis

import (
	"bytes"
	"slices"

	"unkai"
	"unkai/internal/core/access"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

var (
	queued      = resp.Status("QUEUED")
	execAborted = resp.Error("EXECABORT Transaction discarded because of previous errors.")
)

// transaction holds the requests between MULTI and EXEC.
type transaction struct {
	requests [][][]byte
	spoiled  bool // A request was rejected, so EXEC runs none
	memory   reservation

	lacksValidRequest bool // Redis would have accepted a rejected request
}

// watch is the state of WATCH.
type watch struct {
	key     []byte // As stored
	version version
	failed  bool // A key could not be watched, so EXEC must not run unprotected
}

func (c *conn) HandleMulti([][]byte) {
	if c.multi != nil {
		c.addReply(resp.Error("ERR MULTI calls can not be nested"))
		return
	}
	c.multi = new(transaction)
	c.addReply(resp.OK)
}

// queueRequest copies a request into the open transaction.
func (c *conn) queueRequest(args [][]byte) {
	size := 0
	for _, arg := range args {
		size += len(arg) + argOverhead
	}
	switch tx := c.multi; {
	case tx.memory.bytes+size > c.parser.Limits.RequestLen:
		c.rejectValid(rediscmd.Unsupported("the transaction is too large; split it"))
	case !tx.memory.grow(c.s.front, size):
		c.rejectValid(noMemory)
	default:
		request := make([][]byte, len(args))
		for i, arg := range args {
			request[i] = bytes.Clone(arg)
		}
		tx.requests = append(tx.requests, request)
		c.addReply(queued)
	}
}

func (c *conn) HandleDiscard([][]byte) {
	if c.multi == nil {
		c.addReply(resp.Error("ERR DISCARD without MULTI"))
		return
	}
	c.discardTransaction()
	c.addReply(resp.OK)
}

func (c *conn) discardTransaction() {
	if c.multi != nil {
		c.multi.memory.release(c.s.front)
		c.multi, c.watch = nil, nil
	}
}

func (c *conn) HandleWatch(args [][]byte) {
	if c.multi != nil {
		c.addReply(resp.Error("ERR WATCH inside MULTI is not allowed"))
		return
	}
	c.runSteps()
	if c.watch == nil {
		c.watch = new(watch)
	}
	for _, name := range args[1:] {
		if failure := c.watchKey(name); failure.IsError() {
			c.watch.failed = true
			c.addReply(failure)
			return
		}
	}
	c.addReply(resp.OK)
}

func (c *conn) watchKey(name []byte) (failure resp.Value) {
	key, failure := c.resolveKey(name, access.Read)
	switch {
	case failure.IsError(), bytes.Equal(key, c.watch.key):
		return failure
	case c.watch.key != nil:
		return secondKey
	case c.s.isEventual(key):
		return notStrong
	}
	defer c.Batch.Reset()
	op := c.Batch.Add()
	*op = rediscmd.NewMetadataRead(key)
	c.Execute(func(int) {
		res := &c.Batch.Results[0]
		c.Counts.RecordResult(op, res)
		if res.Err != nil {
			c.s.front.RecordFailure(&c.Counts, op, res)
			failure = notApplied(res.Err)
			return
		}
		c.watch.key, c.watch.version = bytes.Clone(key), versionOf(res)
	})
	return failure
}

func (c *conn) HandleUnwatch([][]byte) {
	c.watch = nil
	c.addReply(resp.OK)
}

func (c *conn) HandleExec([][]byte) {
	tx, w := c.multi, c.watch
	if tx == nil {
		c.addReply(resp.Error("ERR EXEC without MULTI"))
		return
	}
	c.multi, c.watch = nil, nil
	defer tx.memory.release(c.s.front)
	c.exchange.endsWatch = c.exchange.endsWatch || w != nil
	c.exchange.expectsResults = len(tx.requests) > 0 && (!tx.spoiled || tx.lacksValidRequest)
	db := c.db
	p, failure := c.planExec(tx, w)
	selected := c.db
	c.db = db // SELECT takes effect only if the transaction runs
	switch {
	case failure.IsError():
		c.addReply(failure)
	case len(p.tasks) == 1 && len(p.tasks[0].calls) == len(p.replies) && !p.hasSplit:
		c.addTask(p.tasks[0]) // The usual case, which can share a batch with other requests
	default:
		c.runMerged(len(p.tasks), func(i int) { c.addTask(p.tasks[i]) }, func(byTask []resp.Value) resp.Value {
			if len(byTask) == 1 && byTask[0].Kind == resp.KindNullArray { // The watched key has changed
				return byTask[0]
			}
			c.db = selected
			return p.mergeReplies(byTask)
		})
	}
	if tx.memory.bytes > frontend.SmallBuffer {
		c.runSteps() // While its memory is still reserved
	}
}

// execPlan divides a transaction into one task per key.
type execPlan struct {
	tasks    []*task
	byKey    map[string]int // Index into tasks
	replies  []plannedReply // One per request
	hasSplit bool           // A request has several calls
}

// plannedReply describes where the reply to a request comes from.
type plannedReply struct {
	fixed resp.Value // For a request without a key
	calls []callIndex
	merge func([]resp.Value) resp.Value // For several calls
}

type callIndex struct{ task, call int }

// planExec checks a transaction. If it returns a failure, no request may run.
func (c *conn) planExec(tx *transaction, w *watch) (_ *execPlan, failure resp.Value) {
	if tx.spoiled || w != nil && w.failed {
		return nil, execAborted
	}
	p := &execPlan{byKey: map[string]int{}}
	if w != nil {
		i := p.findTask(w.key)
		p.tasks[i].watched = &w.version
	}
	deadline := c.s.front.Uptime() + c.s.Timeout // Planning compiles and runs scripts
	for _, args := range tx.requests {
		reply, failure := c.planRequest(p, args)
		switch {
		case failure.IsError():
			return nil, failure
		case c.s.front.Uptime() > deadline:
			return nil, notApplied(errRunTimeout)
		case !tx.memory.grow(c.s.front, sizeOf(reply.fixed)):
			return nil, noMemory
		}
		p.replies = append(p.replies, reply)
	}
	switch {
	case len(p.tasks) > 1 && w != nil:
		return nil, secondKey
	case len(p.tasks) <= 1 || c.s.NonAtomic:
		return p, resp.Null
	case slices.ContainsFunc(p.tasks, (*task).mayWrite):
		return nil, notAtomic
	}
	return nil, notIsolated
}

// planRequest adds the calls of one request to p.
func (c *conn) planRequest(p *execPlan, args [][]byte) (reply plannedReply, failure resp.Value) {
	cmd := rediscmd.Lookup(args[0])
	if cmd.Class != rediscmd.Keyed {
		return c.planServerCommand(p, cmd, args)
	}
	requests := [][][]byte{args}
	if cmd.HasSeveralKeys(args) {
		if cmd.Merge == nil {
			return reply, notSplit
		}
		requests, reply.merge, p.hasSplit = cmd.Split(args), cmd.Merge, true
	}
	for _, request := range requests {
		var op unkai.Op
		if plan, failure := c.planCommand(&op, cmd, request); plan == planRejected {
			return reply, failure
		}
		if cmd.Writes() && c.s.isEventual(op.Key) {
			return reply, rediscmd.Unsupported("a transaction cannot change an always-writable key")
		}
		reply.calls = append(reply.calls, p.addCall(op.Key, call{cmd: cmd, args: request}))
	}
	return reply, resp.Null
}

// planServerCommand is planRequest for the other commands that a transaction may contain.
func (c *conn) planServerCommand(p *execPlan, cmd *rediscmd.Command, args [][]byte) (reply plannedReply, failure resp.Value) {
	switch {
	case cmd.Class == rediscmd.Stateless:
		return plannedReply{fixed: runStateless(cmd, args, c.s.readMicros())}, resp.Null
	case cmd.Name == "select":
		return plannedReply{fixed: c.RunSelect(args)}, resp.Null
	case cmd.Name == "unwatch":
		return plannedReply{fixed: resp.OK}, resp.Null
	}
	script, fixed := c.prepareScript(args)
	if script == nil {
		return plannedReply{fixed: fixed}, resp.Null
	}
	key, failure := c.admitScript(script)
	if !failure.IsError() {
		reply.calls = []callIndex{p.addCall(key, call{script: script})}
	}
	return reply, failure
}

// findTask returns the index of a key's task, which it creates if needed.
func (p *execPlan) findTask(key []byte) int {
	i, ok := p.byKey[string(key)]
	if !ok {
		i = len(p.tasks)
		p.byKey[string(key)] = i
		p.tasks = append(p.tasks, &task{key: key, isExec: true})
	}
	return i
}

func (p *execPlan) addCall(key []byte, c call) callIndex {
	i := p.findTask(key)
	p.tasks[i].calls = append(p.tasks[i].calls, c)
	return callIndex{task: i, call: len(p.tasks[i].calls) - 1}
}

// mergeReplies returns the reply to EXEC, given the reply of each task.
func (p *execPlan) mergeReplies(byTask []resp.Value) resp.Value {
	replies := make([]resp.Value, len(p.replies))
	for i, planned := range p.replies {
		var parts []resp.Value
		for _, at := range planned.calls {
			parts = append(parts, byTask[at.task].Elems[at.call])
		}
		switch len(parts) {
		case 0:
			replies[i] = planned.fixed
		case 1:
			replies[i] = parts[0]
		default:
			replies[i] = planned.merge(parts)
		}
	}
	return resp.Array(replies...)
}
