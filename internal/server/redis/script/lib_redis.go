package script

import (
	"bytes"
	"math"
	"strconv"
	"strings"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// redisLibrary is the "redis" table, through which a script runs commands. The functions and constants for
// Redis's replication and debugger exist so that scripts which use them still run.
var redisLibrary = newLibrary(map[string]functionBody{
	"acl_check_cmd":      refuseCall("redis.acl_check_cmd"),
	"breakpoint":         func(m *machine, _ arguments) { m.push(boolean(false).toValue()) },
	"call":               redisCall,
	"debug":              func(*machine, arguments) {}, // As in Redis without its debugger
	"error_reply":        redisErrorReply,
	"log":                func(*machine, arguments) {}, // Clients must not write to the server's log.
	"pcall":              func(m *machine, args arguments) { m.pushResult(m.runCommand(args.values)) },
	"replicate_commands": func(m *machine, _ arguments) { m.push(boolean(true).toValue()) },
	"set_repl":           func(*machine, arguments) {}, // Every write is replicated.
	"setresp":            redisSetresp,
	"sha1hex":            redisSha1hex,
	"status_reply":       func(m *machine, args arguments) { m.push(m.newTagged("ok", args.text(0)).toValue()) },
}, map[string]value{
	"LOG_DEBUG":         number(0).toValue(),
	"LOG_NOTICE":        number(2).toValue(),
	"LOG_VERBOSE":       number(1).toValue(),
	"LOG_WARNING":       number(3).toValue(),
	"REDIS_VERSION":     text(rediscmd.Version).toValue(),
	"REDIS_VERSION_NUM": number(rediscmd.VersionNumber).toValue(),
	"REPL_ALL":          number(3).toValue(),
	"REPL_AOF":          number(1).toValue(),
	"REPL_NONE":         number(0).toValue(),
	"REPL_REPLICA":      number(2).toValue(),
	"REPL_SLAVE":        number(2).toValue(),
})

func redisCall(m *machine, args arguments) {
	result := m.runCommand(args.values)
	if result.IsError() {
		m.throw(m.decodeResult(result))
	}
	m.pushResult(result)
}

func redisErrorReply(m *machine, args arguments) {
	message := strings.TrimPrefix(string(args.text(0)), "-")
	m.chargeMemory(len(message))
	if !strings.Contains(message, " ") {
		message = "ERR " + message
	}
	m.push(m.newTagged("err", text(message)).toValue())
}

func redisSetresp(m *machine, args arguments) {
	if args.integer(0) != int(resp.RESP2) {
		refuse("redis.setresp with a version other than 2")
	}
}

func redisSha1hex(m *machine, args arguments) {
	m.chargeMemory(objectBytes)
	m.push(text(hashSource(m.copyToBytes(args.text(0)))).toValue())
}

// runCommand runs a command for redis.call or redis.pcall. If a limit is exceeded, it panics with a limitError,
// which ends the script and which pcall cannot catch.
func (m *machine) runCommand(args []value) resp.Value {
	m.commands++
	if m.commands > maxCommands {
		panic(errCommands)
	}
	if len(args) == 0 {
		return resp.Error("ERR Please specify at least one argument for this redis lib call")
	}
	m.chargeMemory(len(args) * slotBytes)
	command := make([][]byte, len(args))
	for i, arg := range args {
		switch arg.kind() {
		case kindText:
			command[i] = m.copyToBytes(arg.text())
		case kindNumber:
			command[i] = formatArgument(arg.number())
		default:
			return resp.Error("ERR Lua redis lib command arguments must be strings or integers")
		}
	}
	if m.isReadOnly {
		if cmd := rediscmd.Lookup(command[0]); cmd != nil && cmd.Writes() {
			return rediscmd.ReadOnlyScript
		}
	}
	result := m.execute(command)
	if result.IsError() && bytes.HasPrefix(result.Bytes, []byte(LimitExceeded)) {
		panic(limitError(result.Bytes))
	}
	return result
}

// formatArgument keeps all digits of a number, unlike tostring.
func formatArgument(n number) []byte {
	if whole := n.truncate(); number(whole) == n {
		return strconv.AppendInt(nil, whole, 10)
	}
	if size := math.Abs(float64(n)); size >= 1e-6 && size < 1<<63 {
		return strconv.AppendFloat(nil, float64(n), 'f', -1, 64)
	}
	return []byte(n.format(-1))
}

// pushResult returns a command's result to the script. The size of the largest result is added to the limit on
// the script's own reply.
func (m *machine) pushResult(result resp.Value) {
	before := m.allocated
	m.push(m.decodeResult(result))
	m.largestResult = max(m.largestResult, m.allocated-before)
}
