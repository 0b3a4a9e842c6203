package redis

import (
	"bytes"
	"errors"
	"strings"

	"unkai/internal/base/account"
	"unkai/internal/core/access"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/compiled"
	"unkai/internal/telemetry/activity"
)

// This file implements EVAL and SCRIPT. A script is atomic because it runs on one record. The port must therefore
// know the record in advance. prepareScript finds the script's first key, by a dry run if needed (findKey).
// runScript later runs the script on that record, and stops it if it uses another. eval_keys.go has the exception
// for scripts that ignore replies.
//
// The port wraps the script in a procedure, which runs either there or in the Interpreter of the record's coordinator.

var (
	// The interpreter stops a script that gets a reply with this prefix, even inside pcall.
	tooMuchScriptWork = resp.Error("ERR script limit exceeded: too many commands for a value of this size")
	stopScript        = resp.Error("ERR script limit exceeded")
)

// maxRunningScripts limits the compiled scripts that one scriptRunner uses, which may outlive their cache
// entry. A further script waits until one of them ends.
const maxRunningScripts = 64

// scriptCall is one invocation of a script. It holds the source, because compiled code is up to 200
// times larger.
type scriptCall struct {
	sha            string
	source         []byte
	keys, args     [][]byte
	readOnly       bool
	ignoresReplies bool   // The script's commands do not depend on their replies; see eval_keys.go
	keyName        []byte // The script's first key. It may use only the keys in the same record.
	keyTime        int64  // The result of TIME when the script chose keyName, in Unix microseconds
}

// scriptRunner runs scripts. The port and the node's Interpreter each have one.
type scriptRunner struct {
	scripts Scripts
	memory  *account.Consumer // For the scripts that are compiling or running
	running chan struct{}     // A semaphore
	clock   *microClock
}

func (r scriptRunner) load(source []byte) (*compiled.Script, error) {
	return r.scripts.Load(source, r.memory)
}

// run compiles the script again if the cache has evicted it. call must not wait for memory, because other scripts
// may be waiting for this one.
func (r scriptRunner) run(s *scriptCall, call func([][]byte) resp.Value) (reply resp.Value, ok bool) {
	r.running <- struct{}{}
	defer func() { <-r.running }()
	script := r.scripts.Lookup(s.sha)
	if script == nil {
		var err error
		if script, err = r.load(s.source); err != nil {
			return resp.Error(err.Error()), false
		}
	}
	return script.Run(s.keys, s.args, r.memory, call)
}

// HandleEval handles EVAL, EVALSHA and their read-only variants.
func (c *conn) HandleEval(args [][]byte) {
	script, reply := c.prepareScript(args)
	if script == nil {
		c.addLargeReply(reply)
		return
	}
	if script.ignoresReplies && !script.readOnly && c.runScriptAsTransaction(script) {
		return
	}
	if id, failure := c.admitScript(script); failure.IsError() {
		c.addReply(failure)
	} else {
		c.addProcedure(newProcedure(id, call{script: script, db: c.db}))
	}
}

// admitScript returns the record ID of a call, or an error. It charges each source once per batch,
// because the cache may evict it while the call waits.
func (c *conn) admitScript(s *scriptCall) (id []byte, failure resp.Value) {
	if source, ok := c.sources[s.sha]; ok {
		s.source = source
	} else if !c.memory.grow(c.Conn, len(s.source)) {
		return nil, noMemory
	}
	c.sources[s.sha] = s.source
	key, failure := c.resolveKey(s.keyName, s.requiredPermissions())
	if failure.IsError() {
		return nil, failure
	}
	return c.s.recordID(key), resp.Null
}

// prepareScript returns either a call that needs a key, or the final reply.
func (c *conn) prepareScript(args [][]byte) (*scriptCall, resp.Value) {
	numKeys, ok := rediscmd.ParseInt(args[2])
	switch {
	case c.Grant != nil && !c.Grant.Has(access.Read):
		return nil, c.deny("run scripts")
	case !ok:
		return nil, rediscmd.NotInteger
	case numKeys < 0:
		return nil, resp.Error("ERR Number of keys can't be negative")
	case numKeys > int64(len(args)-3):
		return nil, resp.Error("ERR Number of keys can't be greater than number of args")
	}
	cmd := rediscmd.Lookup(args[0])
	script, err := c.findScript(cmd, args[1])
	if err != nil {
		return nil, resp.Error(err.Error())
	}
	s := &scriptCall{keys: args[3 : 3+numKeys], args: args[3+numKeys:], readOnly: !cmd.Writes()}
	s.sha, s.source, s.ignoresReplies = script.SHA, script.Source, script.IgnoresReplies
	// The dry run is unnecessary if the compiler has found that the script's first command uses KEYS[1].
	if script.UsesFirstKey && numKeys > 0 {
		s.keyName = append([]byte{}, s.keys[0]...)
		s.keyTime = c.s.readMicros()
		return s, resp.Null
	}
	start := c.s.front.Uptime()
	if reply := s.findKey(c.s.queues.scripts, c.s.readMicros()); s.keyName == nil {
		// The script has used no key, so the dry run was its only execution and no later step can log it as slow.
		if took := c.s.front.Uptime() - start; took >= c.s.SlowLog.Threshold() {
			c.s.SlowLog.Record(new(kv.Op), new(kv.Result), took, activity.Timings{})
		}
		return nil, reply
	}
	return s, resp.Null
}

var errNoScript = frontend.ClientError("NOSCRIPT No matching script. Please use EVAL.")

// findScript returns the script that the first argument of EVAL or EVALSHA holds or names.
func (c *conn) findScript(cmd *rediscmd.Command, arg []byte) (*compiled.Script, error) {
	if !strings.HasPrefix(cmd.Name, "evalsha") {
		return c.s.queues.scripts.load(arg)
	}
	if script := c.s.Scripts.Lookup(string(arg)); script != nil {
		return script, nil
	}
	return nil, errNoScript
}

func (s *scriptCall) requiredPermissions() access.Permission {
	if s.readOnly {
		return access.Read
	}
	return access.Read | access.Write
}

// findKey runs the script until it first uses a key, and sets keyName. If the script uses none, the
// result is its reply. KEYS is no substitute, because a script may derive another key from it.
func (s *scriptCall) findKey(runner scriptRunner, now int64) resp.Value {
	s.keyTime = now
	reply, _ := runner.run(s, func(args [][]byte) resp.Value {
		if cmd, reply := lookupInScript(args, now); cmd == nil {
			return reply
		}
		s.keyName = append([]byte{}, args[1]...)
		return stopScript
	})
	return reply
}

// runScript runs the script of c on rec, and adds to proc.work. A script that fails changes nothing, except
// that an oversized value removes a cache's old one, as it does outside a script. TIME returns now.
//
// rec.group is set if the record holds a group. rec.runCommand then returns errOtherRecord for a key outside that
// group. For a record with a single key, runScript makes the check.
func (proc *procedure) runScript(runner scriptRunner, c call, rec *loadedRecord, now int64) resp.Value {
	s := c.script
	before := rec.takeSnapshot()
	var violation error // The script must not catch it and commit half of its work
	usedKey := false
	var outdated [][]byte // Keys whose new value was too large
	reply, ok := runner.run(s, func(args [][]byte) resp.Value {
		cmd, reply := lookupInScript(args, now)
		switch {
		case proc.isLate():
			violation = errRunTimeout
		case cmd == nil:
			return reply
		case cmd.Writes() && s.readOnly:
			return rediscmd.ReadOnlyScript
		case rec.group == nil && s.usesOtherKey(cmd, args):
			violation = errOtherRecord
		case cmd.Writes() && proc.isEventual:
			violation = errNotStrong
		default:
			reply, violation = rec.runCommand(proc, call{cmd: cmd, args: args, db: c.db})
			rejected := rec.listRejectedOverwrites(args, reply, violation)
			rec.removeOldValues(proc, c.db, rejected)
			outdated = append(outdated, rejected...)
		}
		if violation != nil {
			return stopScript
		}
		usedKey = true
		return reply
	})
	if !ok || violation != nil {
		rec.restore(&before)
		rec.removeOldValues(proc, c.db, outdated)
	}
	switch {
	case violation == nil:
		return reply
	case errors.Is(violation, errOtherRecord) && !usedKey && now != s.keyTime:
		// The script's first key is not the one that it chose before, perhaps because it derives the name from TIME.
		// Run it once more with the time of that choice.
		return proc.runScript(runner, c, rec, s.keyTime)
	}
	return describeViolation(violation)
}

// usesOtherKey reports whether a command of the script has any key but the script's first.
func (s *scriptCall) usesOtherKey(cmd *rediscmd.Command, args [][]byte) bool {
	return !bytes.Equal(args[1], s.keyName) || cmd.HasSeveralKeys(args)
}

var errNotStrong = frontend.ClientError("a script cannot change an always-writable key")

// describeViolation returns the reply to a script that runScript has stopped.
func describeViolation(err error) resp.Value {
	switch {
	case errors.Is(err, errOtherRecord):
		return secondKey
	case errors.Is(err, errNotStrong):
		return notStrong
	case errors.Is(err, errTooMuchWork):
		return tooMuchScriptWork
	case errors.Is(err, errKeyDenied):
		return resp.Error("NOPERM " + err.Error())
	case errors.Is(err, errRunTimeout), errors.Is(err, hashtag.ErrTooLarge), errors.Is(err, frontend.ErrNoBufferMemory):
		return notApplied(err)
	}
	return rediscmd.Unsupported(err.Error()) // The key's name is invalid
}

// lookupInScript returns either a command that needs a key, or the reply to a script's request.
func lookupInScript(args [][]byte, now int64) (*rediscmd.Command, resp.Value) {
	switch cmd := rediscmd.Lookup(args[0]); {
	case cmd == nil || cmd.Run == nil:
		return nil, unknownInScript(args[0])
	case !cmd.AcceptsLen(len(args)):
		return nil, resp.Error("ERR Wrong number of args calling Redis command from script")
	case cmd.Class == rediscmd.Stateless:
		return nil, runStateless(cmd, args, now)
	default:
		return cmd, resp.Null
	}
}

func (c *conn) RunScriptCommand(args [][]byte) resp.Value {
	if c.Grant != nil && !c.Grant.Has(access.Read) {
		return c.deny("run scripts")
	}
	switch name := rediscmd.Keyword(args[1]); {
	case name == "load" && len(args) == 3:
		script, err := c.s.queues.scripts.load(args[2])
		if err != nil {
			return resp.Error(err.Error())
		}
		return resp.String(script.SHA)
	case name == "exists" && len(args) > 2:
		var found []resp.Value
		for _, sha := range args[2:] {
			found = append(found, resp.Bool(c.s.Scripts.Lookup(string(sha)) != nil))
		}
		return resp.Array(found...)
	case name == "load", name == "exists":
		return rediscmd.WrongArity("script|" + name)
	case !isFlushMode(args[2:]):
		return rediscmd.SyntaxError
	case c.Grant != nil && !c.Grant.AllowsAllKeys(access.Write):
		return c.deny("flush the scripts of all users")
	}
	c.s.Scripts.Flush()
	return resp.OK
}
