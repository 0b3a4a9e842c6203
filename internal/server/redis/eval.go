package redis

import (
	"bytes"
	"fmt"
	"strings"

	"unkai/internal/core/access"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

var (
	// The interpreter stops a script that gets a reply with this prefix, even inside pcall.
	tooMuchScriptWork = resp.Error("ERR script limit exceeded: too many commands for a value of this size")
	stopScript        = resp.Error("ERR script limit exceeded")

	readOnlyScript = resp.Error("ERR Write commands are not allowed from read-only scripts.")
)

// scriptCall is one invocation of a script.
type scriptCall struct {
	sha        string
	run        Script
	keys, args [][]byte
	readOnly   bool
	keyName    []byte // The only key that the script may use
}

// handleEval handles EVAL, EVALSHA and their read-only variants.
func (c *conn) handleEval(args [][]byte) {
	script, reply := c.prepareScript(args)
	if script == nil {
		c.addReply(reply)
		if len(reply.Bytes) > freeBytes || len(reply.Elems) > 0 {
			c.runSteps() // A pipeline must not accumulate large replies
		}
		return
	}
	if key, failure := c.resolveKey(script.keyName, script.requiredPermissions()); failure.IsError() {
		c.addReply(failure)
	} else {
		c.addTask(newTask(key, call{script: script}))
	}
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
	name, readOnly := strings.CutSuffix(rediscmd.Keyword(args[0]), "_ro")
	s := &scriptCall{keys: args[3 : 3+numKeys], args: args[3+numKeys:], readOnly: readOnly}
	if name == "eval" {
		var err error
		if s.sha, s.run, err = c.s.Scripts.Load(args[1]); err != nil {
			return nil, resp.Error(err.Error())
		}
	} else if s.run = c.s.Scripts.Lookup(args[1]); s.run != nil {
		s.sha = strings.ToLower(string(args[1]))
	} else {
		return nil, resp.Error("NOSCRIPT No matching script. Please use EVAL.")
	}
	if numKeys == 1 && len(s.keys[0]) > 0 {
		s.keyName = s.keys[0]
	} else if reply := s.findKey(c.s.shared.Now()); s.keyName == nil {
		return nil, reply
	}
	return s, resp.Null
}

func (s *scriptCall) requiredPermissions() access.Permission {
	if s.readOnly {
		return access.Read
	}
	return access.Read | access.Write
}

// findKey runs the script until it first uses a key, and sets keyName. If the script uses none, the
// result is its reply.
func (s *scriptCall) findKey(now int64) resp.Value {
	reply, _ := s.run(s.keys, s.args, func(args [][]byte) resp.Value {
		if cmd, reply := lookupInScript(args, now); cmd == nil {
			return reply
		}
		s.keyName = append([]byte{}, args[1]...)
		return stopScript
	})
	return reply
}

// apply runs the script on k and adds to *work. A script that fails changes nothing.
func (s *scriptCall) apply(k *rediscmd.Key, isEventual bool, work *int) resp.Value {
	before := *k
	var violation resp.Value // The script must not catch it and commit half of its work
	reply, ok := s.run(s.keys, s.args, func(args [][]byte) resp.Value {
		cmd, reply := lookupInScript(args, k.Now)
		switch *work += len(k.Value); {
		case cmd == nil:
			return reply
		case cmd.Writes && s.readOnly:
			return readOnlyScript
		case !bytes.Equal(args[1], s.keyName) || cmd.HasSeveralKeys(args):
			violation = secondKey
		case cmd.Writes && isEventual:
			violation = notStrong
		case *work > maxTaskWork:
			violation = tooMuchScriptWork
		default:
			return cmd.Run(k, args)
		}
		return stopScript
	})
	if violation.IsError() {
		reply, ok = violation, false
	}
	if !ok {
		*k = before
	}
	return reply
}

// lookupInScript returns either a command that needs a key, or the reply to a script's request.
func lookupInScript(args [][]byte, now int64) (*rediscmd.Command, resp.Value) {
	cmd := rediscmd.Lookup(args[0])
	if cmd != nil && cmd.AcceptsLen(len(args)) {
		return cmd, resp.Null
	}
	if cmd == nil {
		switch stateless, ok := statelessCommands[rediscmd.Keyword(args[0])]; {
		case !ok:
			return nil, resp.Error(fmt.Sprintf("ERR Unknown Redis command called from script: '%.128s'", args[0]))
		case rediscmd.MatchesArity(stateless.arity, len(args)):
			return nil, stateless.run(args, now)
		}
	}
	return nil, resp.Error("ERR Wrong number of args calling Redis command from script")
}

func (c *conn) runScriptCommand(args [][]byte) resp.Value {
	if c.Grant != nil && !c.Grant.Has(access.Read) {
		return c.deny("run scripts")
	}
	switch name := rediscmd.Keyword(args[1]); {
	case name == "load" && len(args) == 3:
		sha, _, err := c.s.Scripts.Load(args[2])
		if err != nil {
			return resp.Error(err.Error())
		}
		return resp.String(sha)
	case name == "exists" && len(args) > 2:
		var found []resp.Value
		for _, sha := range args[2:] {
			found = append(found, resp.Bool(c.s.Scripts.Lookup(sha) != nil))
		}
		return resp.Array(found...)
	case name == "load", name == "exists":
		return rediscmd.WrongArity("script|" + name)
	case name != "flush":
		return unknownSubcommand(args[1])
	case !isFlushMode(args[2:]):
		return rediscmd.SyntaxError
	case c.Grant != nil && !c.Grant.AllowsAllKeys(access.Write):
		return c.deny("flush the scripts of all users")
	}
	c.s.Scripts.Flush()
	return resp.OK
}
