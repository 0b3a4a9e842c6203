package redis

import (
	"unkai/internal/core/access"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// dispatch handles one request, according to the class that package rediscmd's command table gives its command. A
// command with keys becomes a [step]. Most other commands reach a Run or Handle method of conn through cmd.Handle.
//
// c.multi is the open transaction. It rejects Exclusive commands, and queues all others except Immediate ones.
func (c *conn) dispatch(args [][]byte) {
	switch cmd := rediscmd.Lookup(args[0]); {
	case cmd == nil && isStackExchangeFeatureTest(args): // That library's older releases do not send their name
		c.library = stackExchange
		c.reject(unknownCommand(args[0]))
	case cmd == nil && rediscmd.FindMissingFeature(rediscmd.Keyword(args[0])) != "": // Redis has it, but Unkai does not
		c.rejectValid(unknownCommand(args[0]))
	case cmd == nil:
		c.reject(unknownCommand(args[0]))
	case !cmd.AcceptsLen(len(args)):
		c.reject(rediscmd.WrongArity(cmd.Name))
	case c.Client.NeedsLogin() && !cmd.BeforeLogin:
		if cmd.Name == "exec" || cmd.Name == "discard" { // The user was removed, and AUTH must become possible
			c.discardTransaction()
		}
		c.reject(c.requestLogin())
	case c.multi != nil && cmd.Class == rediscmd.Exclusive:
		c.rejectValid(notQueued)
	case c.multi != nil && cmd.Class != rediscmd.Immediate:
		c.queueRequest(args)
	case cmd.Class == rediscmd.Keyed && cmd.HasSeveralKeys(args):
		c.runMultiKey(cmd, args)
	case cmd.Class == rediscmd.Keyed:
		c.addCommand(cmd, args)
	case cmd.Class == rediscmd.Stateless:
		c.addReply(runStateless(cmd, args, c.s.readMicros()))
	case len(args) > 1 && !cmd.AcceptsSubcommand(args[1]):
		c.addReply(unknownSubcommand(args[1]))
	default:
		cmd.Handle(c, args)
	}
}

// reject replies to an invalid request, which also spoils an open transaction.
func (c *conn) reject(reply resp.Value) {
	if c.multi != nil {
		c.multi.spoiled = true
	}
	c.addReply(reply)
}

// rejectValid is reject for a request that Redis would accept. An error inside a transaction would leave phpredis in
// that transaction, where the application's later calls seem to succeed. That client gets the error from EXEC instead.
func (c *conn) rejectValid(reply resp.Value) {
	if c.multi == nil || !c.mayBePHPRedis() || c.Quit {
		c.reject(reply)
		return
	}
	c.recordRefusal(c.request, &reply)
	c.multi.refusal = resp.Error("EXECABORT Transaction discarded because of: " + string(reply.Bytes))
	c.multi.queued++
	c.addReply(queued)
}

func runStateless(cmd *rediscmd.Command, args [][]byte, micros int64) resp.Value {
	return cmd.Run(&rediscmd.Key{Micros: micros}, args)
}

// RunAlone implements rediscmd.Session. It calls run after the connection's earlier requests have finished.
func (c *conn) RunAlone(run func() resp.Value) {
	c.runSteps()
	if !c.Quit {
		c.RunCommand(func() { c.addReply(run()) })
		c.updateLimits() // They depend on the login, which AUTH, HELLO and RESET change
	}
}

func (c *conn) HandleMemoryUsage(args [][]byte) {
	if cmd := rediscmd.MemoryUsage; cmd.AcceptsLen(len(args) - 1) {
		c.addCommand(cmd, args[1:])
	} else {
		c.addReply(rediscmd.WrongArity(cmd.Name))
	}
}

// RunWait returns the number of further replicas that every acknowledged write of a strong key has
// reached. A namespace may have a lower W than the cluster, but never less than a majority.
func (c *conn) RunWait(args [][]byte) resp.Value {
	if _, ok := rediscmd.ParseInt(args[1]); !ok {
		return rediscmd.NotInteger
	}
	switch timeout, ok := rediscmd.ParseInt(args[2]); {
	case !ok:
		return resp.Error("ERR timeout is not an integer or out of range")
	case timeout < 0:
		return resp.Error("ERR timeout is negative")
	}
	n, _, w := c.s.Topology().Quorum()
	return resp.Int(int64(max(min(n/2, w-1), 0))) // A majority is n/2+1, and the first replica stands for the master
}

// HandleCommandList handles COMMAND.
func (c *conn) HandleCommandList(args [][]byte) { c.addLargeReply(listCommands(args)) }

func listCommands(args [][]byte) resp.Value {
	var names [][]byte
	for cmd := range rediscmd.All {
		names = append(names, []byte(cmd.Name))
	}
	describe := describeCommand
	if len(args) > 1 {
		switch subcommand := rediscmd.Keyword(args[1]); {
		case subcommand == "count":
			return resp.Int(int64(len(names)))
		case subcommand == "list" && len(args) == 2:
			describe = resp.Bulk
		case subcommand == "list", len(args) > resp.ManyArgs:
			return rediscmd.WrongArity("command|" + subcommand)
		case len(args) > 2:
			names = args[2:]
		}
	}
	entries := make([]resp.Value, len(names))
	for i, name := range names {
		entries[i] = describe(name)
	}
	return resp.Array(entries...)
}

// describeCommand returns a command's name, arity, flags and key positions.
func describeCommand(name []byte) resp.Value {
	cmd := rediscmd.Lookup(name)
	if cmd == nil {
		return resp.Null
	}
	var flags []resp.Value
	switch {
	case cmd.Writes():
		flags = append(flags, resp.Status("write"))
	case cmd.Permission == access.Read:
		flags = append(flags, resp.Status("readonly"))
	}
	keys := cmd.Keys
	if cmd.Class == rediscmd.Keyed && keys.Step == 0 {
		keys = rediscmd.Keys{Step: 1, Last: 1}
	}
	firstKey := resp.Bool(keys.Step > 0) // The integer 1, which is the position of the first key, or 0 without keys
	none := resp.Array()                 // ACL categories, tips, key specifications and subcommands
	return resp.Array(resp.String(cmd.Name), resp.Int(int64(cmd.Arity)), resp.Array(flags...),
		firstKey, resp.Int(int64(keys.Last)), resp.Int(int64(keys.Step)), none, none, none, none)
}
