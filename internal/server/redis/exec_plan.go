package redis

import (
	"slices"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// execPlan divides a transaction into parts that are each atomic. EXEC builds it from the queued requests. planExec
// accepts several parts only if every key permits non-atomic requests (allowsNonAtomic). Cache keys permit them,
// and so do all keys with --redis-non-atomic.
type execPlan struct {
	parts     []*execPart          // In the order of their last calls, so that the release of a lock stays last
	byKey     map[string]*execPart // The parts that can take further calls, by record ID
	replies   []plannedReply       // One per request
	calls     int                  // Of all parts
	isOrdered bool                 // Only consecutive calls share a part; for a script that runs as a transaction
	hasSplit  bool                 // A request has several calls
	db        int                  // The selected database at the end
}

// execPart is the calls on one record. A procedure cannot change an always-writable key, so each such write is
// a part of its own and runs as an operation.
type execPart struct {
	*procedure
	isOp         bool
	lastCall     int // The position of its last call among those of the plan, from 1
	firstRequest int // Indexes into the plan's replies
	lastRequest  int
	results      []resp.Value // One per call
}

// isOneProcedure reports whether each request is exactly one call of the same procedure. That procedure's reply is
// then the reply to EXEC, and needs no merging.
func (p *execPlan) isOneProcedure() bool {
	return len(p.parts) == 1 && p.calls == len(p.replies) && !p.hasSplit && !p.parts[0].isOp
}

func (c *conn) addPart(part *execPart) {
	if !part.isOp {
		c.addProcedure(part.procedure)
		return
	}
	defer c.restoreDatabase(c.db)
	c.db = part.calls[0].db
	c.addCommand(part.calls[0].cmd, part.calls[0].args)
}

func (c *conn) restoreDatabase(db int) { c.db = db }

// plannedReply describes where the reply to a request comes from.
type plannedReply struct {
	fixed resp.Value // For a request without a key
	calls []callIndex
	split *rediscmd.Command // Set if the request runs as one call per key
}

// merge returns the reply to a split request, given the reply to each call. As outside a transaction, the first
// error is the reply. All calls have run, so a write with any other result is partly applied.
func (r *plannedReply) merge(results []resp.Value) resp.Value {
	isError := func(v resp.Value) bool { return v.IsError() }
	switch failed := sliceutil.Count(results, isError); {
	case failed == 0:
		return r.split.Merge(results)
	case failed < len(results) && r.split.Writes():
		return partlyApplied(results[slices.IndexFunc(results, isError)])
	}
	return results[slices.IndexFunc(results, isError)]
}

type callIndex struct {
	part *execPart
	call int
}

// planExec checks a transaction. If it returns a failure, no request may run.
// w is the state of WATCH, or nil. A watched transaction must use no record but the watched one.
func (c *conn) planExec(tx *transaction, w *watch) (_ *execPlan, failure resp.Value) {
	// tx.refusal is the error of a request that was refused although its reply was QUEUED. tx.spoiled means that a
	// request was rejected at once, and w.failed that a key could not be watched.
	if tx.refusal.IsError() {
		return nil, tx.refusal
	}
	if tx.spoiled || (w != nil && w.failed) {
		return nil, execAborted
	}
	defer c.restoreDatabase(c.db) // SELECT takes effect only if the transaction runs
	p := &execPlan{byKey: map[string]*execPart{}, isOrdered: tx.isOrdered}
	if w != nil {
		p.findPart(w.recordID).watched = w.keys
	}
	deadline := c.s.front.Uptime() + c.s.Timeout // Planning compiles and runs scripts
	for _, args := range tx.requests {
		reply, failure := c.planRequest(p, args)
		switch {
		case failure.IsError():
			return nil, failure
		case c.s.front.Uptime() > deadline:
			return nil, notApplied(errRunTimeout)
		case !tx.memory.grow(c.Conn, sizeOf(reply.fixed)):
			return nil, noMemory
		}
		p.replies = append(p.replies, reply)
	}
	p.db = c.db
	slices.SortFunc(p.parts, func(a, b *execPart) int { return a.lastCall - b.lastCall })
	switch {
	case len(p.parts) <= 1:
		return p, resp.Null
	case w != nil:
		return nil, secondKey
	case !slices.ContainsFunc(p.parts, func(part *execPart) bool { return !c.s.allowsNonAtomic(part.key) }):
		return p, resp.Null
	case slices.ContainsFunc(p.parts, (*execPart).mayWrite):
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
		switch group, failure := c.planInGroup(cmd, args); {
		case failure.IsError():
			return reply, failure
		case group != nil:
			reply.calls = []callIndex{p.addCall(group, call{cmd: cmd, args: args, db: c.db})}
			return reply, resp.Null
		case cmd.Merge == nil:
			return reply, notSplit
		}
		requests, reply.split, p.hasSplit = cmd.Split(args), cmd, true
	}
	for _, request := range requests {
		var op kv.Op
		if _, failure := c.planCommand(&op, cmd, request); failure.IsError() {
			return reply, failure
		}
		switch next := (call{cmd: cmd, args: request, db: c.db}); {
		case !cmd.Writes() || !c.s.isEventual(op.Key):
			reply.calls = append(reply.calls, p.addCall(c.s.recordID(op.Key), next))
		case c.s.allowsNonAtomic(op.Key):
			reply.calls = append(reply.calls, p.addOp(op.Key, next))
		default:
			return reply, eventualInMulti
		}
	}
	return reply, resp.Null
}

// planServerCommand is planRequest for the other commands that a transaction may contain.
func (c *conn) planServerCommand(
	p *execPlan, cmd *rediscmd.Command, args [][]byte,
) (reply plannedReply, failure resp.Value) {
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
	id, failure := c.admitScript(script)
	if !failure.IsError() {
		reply.calls = []callIndex{p.addCall(id, call{script: script, db: c.db})}
	}
	return reply, failure
}

// findPart returns the part for a record's next call, which it creates if needed.
func (p *execPlan) findPart(key []byte) *execPart {
	part := p.byKey[string(key)]
	isClosed := part != nil && p.isOrdered && part != p.parts[len(p.parts)-1]
	if part == nil || isClosed {
		part = &execPart{procedure: &procedure{key: key, isExec: true}, firstRequest: len(p.replies)}
		p.byKey[string(key)] = part
		p.parts = append(p.parts, part)
	}
	return part
}

func (p *execPlan) addCall(key []byte, c call) callIndex {
	p.calls++
	part := p.findPart(key)
	part.calls = append(part.calls, c)
	part.lastCall = p.calls
	part.lastRequest = len(p.replies)
	return callIndex{part: part, call: len(part.calls) - 1}
}

// addOp adds a call that runs as an operation, in a part of its own.
func (p *execPlan) addOp(key []byte, c call) callIndex {
	delete(p.byKey, string(key)) // It must follow the earlier reads
	at := p.addCall(key, c)
	at.part.isOp = true
	delete(p.byKey, string(key)) // Later reads must follow it
	return at
}

// mergeReplies returns the reply to EXEC, given the reply of each part.
func (p *execPlan) mergeReplies(byPart []resp.Value) resp.Value {
	for i, part := range p.parts {
		part.results = byPart[i].Elems
		if part.isOp {
			part.results = byPart[i : i+1]
		}
	}
	replies := make([]resp.Value, len(p.replies))
	for i, planned := range p.replies {
		var results []resp.Value
		for _, at := range planned.calls {
			results = append(results, at.part.results[at.call])
		}
		switch len(results) {
		case 0:
			replies[i] = planned.fixed
		case 1:
			replies[i] = results[0]
		default:
			replies[i] = planned.merge(results)
		}
	}
	return resp.Array(replies...)
}
