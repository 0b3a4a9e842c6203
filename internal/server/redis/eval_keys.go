package redis

import (
	"bytes"
	"slices"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// A script that ignores the replies to its commands only computes a list of commands. It may therefore
// use several keys wherever a transaction may. This applies only to EVAL and EVALSHA outside MULTI.
// The compiler detects such a script: each of its commands is a redis.call statement, which discards the result
// (script/replies.go).
//
// The port runs the script once to collect that list, and plans the list like an EXEC (exec_plan.go). The plan has
// parts, each on one record. Only each part is atomic.

// runScriptAsTransaction runs such a script. It returns false, without any effect, if the script uses
// only one record.
//
// If a part fails, runMerged sends the first error instead of the script's reply. It reports the script as partly
// applied if a part may have written.
func (c *conn) runScriptAsTransaction(s *scriptCall) bool {
	var tx transaction
	defer tx.memory.release(c.Conn)
	reply, ok := c.collectCommands(s, &tx)
	group := c.findGroup(s.keyName)
	usesOtherRecord := func(args [][]byte) bool {
		cmd := rediscmd.Lookup(args[0])
		if group != nil {
			return !bytes.Equal(c.findGroup(cmd.KeyNames(args)...), group)
		}
		return s.usesOtherKey(cmd, args)
	}
	switch {
	case !tx.spoiled && !slices.ContainsFunc(tx.requests, usesOtherRecord):
		return false
	case tx.spoiled || !c.memory.grow(c.Conn, sizeOf(reply)):
		c.addReply(noMemory)
		return true
	case !ok:
		c.addReply(reply)
		return true
	}
	for _, args := range tx.requests {
		c.removeIfOversized(args) // A value that is too large removes the old one from a cache
	}
	// In an ordered transaction, a request runs after the earlier ones have succeeded. An unordered one is faster,
	// but can reorder its keys and continue after a failed command.
	tx.isOrdered = slices.ContainsFunc(tx.requests, func(args [][]byte) bool { return !c.isCacheRemoval(args) })
	p, failure := c.planExec(&tx, nil)
	if failure.IsError() {
		c.addReply(failure)
		return true
	}
	for _, part := range p.parts {
		part.calls = combineRemovals(part.calls)
		part.isScriptPart = true // Unlike in an EXEC, the first error ends the part
	}
	addStep := func(i int) {
		// Finish the earlier parts first, unless this part and the previous one serve the same single request.
		if p.isOrdered && i > 0 && p.parts[i].lastRequest != p.parts[i-1].firstRequest {
			c.runSteps() // After a failure, runMerged discards the next step
		}
		c.addPart(p.parts[i])
	}
	c.runMerged(len(p.parts), addStep, func([]resp.Value) resp.Value { return reply })
	return true
}

// isCacheRemoval reports whether a request only removes data from one key of a cache, which may lose that
// data at any time. Laravel's flush of a cache tag has thousands of such requests, too many for one fsync each.
func (c *conn) isCacheRemoval(args [][]byte) bool {
	cmd := rediscmd.Lookup(args[0])
	key, err := rediskey.EncodeUnder(c.s.KeyPrefix, c.db, args[1])
	isRemoval := cmd.Name == "del" || cmd.Name == "unlink" || removesMembers(cmd)
	return isRemoval && err == nil && !cmd.HasSeveralKeys(args) && c.s.Topology().IsEvictable(c.s.addKeyPrefix(key))
}

func removesMembers(cmd *rediscmd.Command) bool {
	return cmd.Name == "zrem" || cmd.Name == "srem" || cmd.Name == "hdel"
}

// collectCommands runs a script, and queues its commands in tx. It spoils tx if memory runs out.
//
// A running script must not wait for memory, and neither may commands that are not charged. If memory is scarce,
// collectCommands therefore drops the commands, waits for their size, and runs the script again. Of the three budgets,
// only c.Conn waits for memory.
func (c *conn) collectCommands(s *scriptCall, tx *transaction) (reply resp.Value, ok bool) {
	memory := c.Admission().Memory
	list := c.listCommands(s)
	expected := list.size
	if !tx.memory.grow(spareMemory{memory}, expected) {
		if !tx.memory.grow(c.Conn, expected) {
			tx.spoiled = true
			return resp.Null, false
		}
		list = c.listCommands(s) // A script that uses math.random may need more this time.
		tx.spoiled = !tx.memory.grow(overdraft{memory}, max(list.size-expected, 0))
	}
	tx.requests = list.requests
	return list.reply, list.ok
}

// commandList is the outcome of a script that ignores replies.
type commandList struct {
	requests [][][]byte
	size     int // Of the requests, in bytes
	reply    resp.Value
	ok       bool
}

// listCommands runs a script without executing its commands. The execution's charge covers them until it ends.
// lookupInScript answers invalid and stateless commands, so each listed command has a key.
func (c *conn) listCommands(s *scriptCall) (list commandList) {
	list.reply, list.ok = c.s.queues.scripts.run(s, func(args [][]byte) resp.Value {
		if cmd, reply := lookupInScript(args, s.keyTime); cmd == nil {
			return reply
		}
		list.size += measureRequest(args)
		list.requests = append(list.requests, args)
		return resp.Null
	})
	return list
}

// combineRemovals joins consecutive removals from one collection, because each would rewrite all of it.
func combineRemovals(calls []call) []call {
	out := calls[:1]
	for _, next := range calls[1:] {
		last := &out[len(out)-1]
		if next.cmd == last.cmd && removesMembers(next.cmd) && bytes.Equal(next.args[1], last.args[1]) {
			last.args = append(last.args, next.args[2:]...)
		} else {
			out = append(out, next)
		}
	}
	return out
}
