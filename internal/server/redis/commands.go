package redis

import (
	"maps"
	"slices"
	"strconv"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// statelessCommand is a command that needs no key and no connection, so scripts can use it.
type statelessCommand struct {
	arity int
	run   func(args [][]byte, now int64) resp.Value
}

var statelessCommands = map[string]statelessCommand{
	"ping": {-1, runPing},
	"echo": {2, runPing},
	"time": {1, runTime},
}

func runPing(args [][]byte, _ int64) resp.Value {
	switch len(args) {
	case 1:
		return resp.Status("PONG")
	case 2:
		return resp.Bulk(args[1])
	}
	return rediscmd.WrongArity("ping")
}

func runTime(_ [][]byte, now int64) resp.Value {
	return resp.Array(resp.String(strconv.FormatInt(now/1000, 10)), resp.String(strconv.FormatInt(now%1000*1000, 10)))
}

// multiRule is the treatment of a command between MULTI and EXEC.
type multiRule uint8

const (
	multiRejects multiRule = iota
	multiQueues            // planServerCommand must know the command
	multiRuns
)

// serverCommand is a command that package rediscmd does not define.
type serverCommand struct {
	arity       int
	handle      func(c *conn, args [][]byte) // It adds one step
	inMulti     multiRule
	beforeLogin bool
}

func newServerCommands() map[string]serverCommand {
	eval := serverCommand{arity: -3, handle: (*conn).handleEval, inMulti: multiQueues}
	commands := map[string]serverCommand{
		"auth":   {arity: -2, handle: runAlone((*conn).runAuth), beforeLogin: true},
		"hello":  {arity: -1, handle: runAlone((*conn).runHello), beforeLogin: true},
		"quit":   {arity: -1, handle: runAlone((*conn).runQuit), beforeLogin: true, inMulti: multiRuns},
		"select": {arity: 2, handle: runAlone((*conn).runSelect)},
		"client": {arity: -2, handle: runAlone((*conn).runClient)},

		"multi":   {arity: 1, handle: (*conn).handleMulti, inMulti: multiRuns},
		"exec":    {arity: 1, handle: (*conn).handleExec, inMulti: multiRuns},
		"discard": {arity: 1, handle: (*conn).handleDiscard, inMulti: multiRuns},
		"watch":   {arity: -2, handle: (*conn).handleWatch, inMulti: multiRuns},
		"unwatch": {arity: 1, handle: (*conn).handleUnwatch, inMulti: multiQueues},

		"eval":       eval,
		"eval_ro":    eval,
		"evalsha":    eval,
		"evalsha_ro": eval,
		"script":     {arity: -2, handle: runAlone((*conn).runScriptCommand)},

		"scan":     {arity: -2, handle: runAlone((*conn).runScan)},
		"keys":     {arity: 2, handle: runAlone((*conn).runKeys)},
		"dbsize":   {arity: 1, handle: runAlone((*conn).runDBSize)},
		"flushdb":  {arity: -1, handle: runAlone((*conn).runFlushDB), beforeLogin: true}, // To audit the attempt
		"flushall": {arity: -1, handle: runAlone((*conn).runFlushAll), beforeLogin: true},

		"info":    {arity: -1, handle: runAlone((*conn).runInfo)},
		"config":  {arity: -2, handle: runAlone((*conn).runConfig)},
		"command": {arity: -1, handle: func(c *conn, args [][]byte) { c.addLargeReply(c.runCommandList(args)) }},
		"role":    {arity: 1, handle: replyWith(resp.Array(resp.String("master"), resp.Int(0), resp.Array()))},
		// Libraries recognize a standalone server by this text.
		"cluster": {arity: -2, handle: replyWith(resp.Error("ERR This instance has cluster support disabled"))},
	}
	for name, cmd := range statelessCommands {
		handle := func(c *conn, args [][]byte) { c.addReply(cmd.run(args, c.s.shared.Now())) }
		commands[name] = serverCommand{arity: cmd.arity, handle: handle, inMulti: multiQueues}
	}
	return commands
}

// runAlone makes a command wait until the earlier requests have their replies.
func runAlone(run func(*conn, [][]byte) resp.Value) func(*conn, [][]byte) {
	return func(c *conn, args [][]byte) {
		if c.runSteps(); !c.Quit {
			c.RunCommand(func() { c.addReply(run(c, args)) })
		}
	}
}

func replyWith(reply resp.Value) func(*conn, [][]byte) {
	return func(c *conn, _ [][]byte) { c.addReply(reply) }
}

func (c *conn) dispatchServerCommand(args [][]byte) {
	name := rediscmd.Keyword(args[0])
	switch cmd, ok := c.s.commands[name]; {
	case !ok:
		c.reject(unknownCommand(args[0]))
	case !rediscmd.MatchesArity(cmd.arity, len(args)):
		c.reject(rediscmd.WrongArity(name))
	case c.Client.NeedsLogin() && !cmd.beforeLogin:
		if name == "exec" || name == "discard" { // The user was removed, and AUTH must become possible
			c.discardTransaction()
		}
		c.reject(needsLogin)
	case c.multi == nil || cmd.inMulti == multiRuns:
		cmd.handle(c, args)
	case cmd.inMulti == multiQueues:
		c.queueRequest(args)
	default:
		c.reject(resp.Error("ERR Command not allowed inside a transaction"))
	}
}

// runCommandList handles COMMAND. It rejects COMMAND DOCS, so that redis-cli uses its own help.
func (c *conn) runCommandList(args [][]byte) resp.Value {
	names := slices.Sorted(maps.Keys(c.s.commands))
	for _, cmd := range rediscmd.All {
		names = append(names, cmd.Name)
	}
	describe := c.describeCommand
	if len(args) > 1 {
		switch subcommand := rediscmd.Keyword(args[1]); {
		case subcommand == "count":
			return resp.Int(int64(len(names)))
		case subcommand == "list" && len(args) == 2:
			describe = resp.String
		case subcommand != "info":
			return unknownSubcommand(args[1])
		case len(args) > manyArgs:
			return rediscmd.WrongArity("command|info")
		case len(args) > 2:
			names = nil
			for _, name := range args[2:] {
				names = append(names, rediscmd.Keyword(name))
			}
		}
	}
	entries := make([]resp.Value, len(names))
	for i, name := range names {
		entries[i] = describe(name)
	}
	return resp.Array(entries...)
}

// describeCommand returns a command's name, arity, flags and key positions.
func (c *conn) describeCommand(name string) resp.Value {
	var flags []resp.Value
	var firstKey, lastKey, keyStep int64
	arity := c.s.commands[name].arity
	if cmd := rediscmd.Lookup([]byte(name)); cmd != nil {
		arity, flags = cmd.Arity, []resp.Value{resp.Status("readonly")}
		firstKey, lastKey, keyStep = 1, 1, 1
		if cmd.Writes {
			flags[0] = resp.Status("write")
		}
		if cmd.KeyStep > 0 {
			lastKey, keyStep = -1, int64(cmd.KeyStep)
		}
	}
	if arity == 0 {
		return resp.Null
	}
	none := resp.Array() // ACL categories, tips, key specifications and subcommands
	return resp.Array(resp.String(name), resp.Int(int64(arity)), resp.Array(flags...),
		resp.Int(firstKey), resp.Int(lastKey), resp.Int(keyStep), none, none, none, none)
}
