package redis

import (
	"bytes"
	"slices"
	"strconv"

	"unkai/internal/core/access"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// This file implements MULTI, EXEC, DISCARD and WATCH. MULTI only queues requests in the connection. WATCH
// reads a key's version and locks nothing. EXEC plans the requests (exec_plan.go), and runs them only if
// the watched keys still have those versions.
//
// All watched keys must be in one record. Only the requests on one record are atomic together.

var (
	queued      = resp.Status("QUEUED")
	execAborted = resp.Error("EXECABORT Transaction discarded because of previous errors.")
)

// transaction holds the requests between MULTI and EXEC.
type transaction struct {
	requests [][][]byte
	spoiled  bool       // A request was rejected, so EXEC runs none
	refusal  resp.Value // The reply to EXEC, if a request was refused although its reply was QUEUED
	queued   int        // The number of QUEUED replies
	memory   reservation

	isPipelined bool // The client has pipelined one of the requests, perhaps in an earlier batch
	isOrdered   bool // A request runs only after the earlier ones have succeeded; only for scripts
}

// maxWatchedKeys bounds the memory of a connection's watch, which no account covers.
const maxWatchedKeys = 256

// watch is the state of WATCH.
type watch struct {
	recordID []byte // Of all keys
	keys     []watchedKey
	failed   bool // A key could not be watched, so EXEC must not run unprotected
}

// listNames returns the watched keys of a database as the client has named them. w may be nil.
func (w *watch) listNames(db int) (names [][]byte) {
	if w == nil {
		return nil
	}
	for _, k := range w.keys {
		if name, ok := rediskey.Decode(db, k.key); ok {
			names = append(names, name)
		}
	}
	return names
}

func (c *conn) HandleMulti([][]byte) {
	if c.multi != nil {
		c.addReply(resp.Error("ERR MULTI calls can not be nested"))
		return
	}
	c.multi = new(transaction)
	c.addReply(resp.OK)
}

func measureRequest(args [][]byte) (size int) {
	for _, arg := range args {
		size += len(arg) + argOverhead
	}
	return size
}

// queueRequest copies a request into the open transaction.
func (c *conn) queueRequest(args [][]byte) {
	size := measureRequest(args)
	switch tx := c.multi; {
	case tx.memory.bytes+size > c.parser.Limits.RequestLen:
		c.rejectValid(rediscmd.Unsupported("the transaction is too large; split it"))
	case !tx.memory.grow(c.Conn, size):
		c.rejectValid(noMemory)
	default:
		request := make([][]byte, len(args))
		for i, arg := range args {
			request[i] = bytes.Clone(arg)
		}
		tx.requests = append(tx.requests, request)
		tx.queued++
		tx.isPipelined = tx.isPipelined || c.exchange.isPipelined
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
		c.multi.memory.release(c.Conn)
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
	w := c.watch
	isWatched := slices.ContainsFunc(w.keys, func(k watchedKey) bool { return bytes.Equal(k.key, key) })
	if failure.IsError() || isWatched {
		return failure
	}
	key = bytes.Clone(key)
	id := c.s.recordID(key)
	switch {
	case w.recordID != nil && !bytes.Equal(id, w.recordID):
		return secondKey
	case len(w.keys) == maxWatchedKeys:
		return rediscmd.Unsupported("a connection can watch at most " + strconv.Itoa(maxWatchedKeys) + " keys")
	case c.s.isEventual(key):
		return notStrong
	}
	res := c.runOp(rediscmd.NewMetadataRead(key))
	if res.Err != nil {
		return notApplied(res.Err)
	}
	w.recordID = id
	w.keys = append(w.keys, watchedKey{key: key, version: versionOf(&res)})
	return resp.Null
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
	defer tx.memory.release(c.Conn)
	// If EXEC fails, phpredis still waits for one result per queued request (exchange.go). That does not apply to a
	// spoiled transaction, for which Redis sends no results either.
	if !tx.spoiled {
		c.exchange.execResults = tx.queued
		c.exchange.isPipelined = c.exchange.isPipelined || tx.isPipelined
	}
	// A part holds requests on one record. planExec rejects several parts unless their keys allow non-atomic
	// requests. With WATCH there is one part, which compares the versions atomically with its requests.
	switch p, failure := c.planExec(tx, w); {
	case failure.IsError():
		c.addReply(c.explainCrossSlot(failure, append(listKeyNames(tx.requests...), w.listNames(c.db)...)))
	case p.isOneProcedure():
		c.addProcedure(p.parts[0].procedure) // The usual case, which can share a stage with other requests
	default:
		c.runMerged(len(p.parts), func(i int) { c.addPart(p.parts[i]) }, func(byPart []resp.Value) resp.Value {
			if w != nil && byPart[0].Kind == resp.KindNullArray { // A watched key has changed
				return byPart[0]
			}
			c.db = p.db // A queued SELECT takes effect
			return p.mergeReplies(byPart)
		})
	}
	if tx.memory.bytes > frontend.SmallBuffer {
		c.runSteps() // While its memory is still reserved
	}
}
