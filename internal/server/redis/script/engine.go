// Package script runs the Lua 5.1 scripts of the Redis port within fixed limits.
//
// A script is parsed by gopher-lua and compiled to a tree of Go closures. The package has its own
// evaluator and library, because they must keep these invariants:
//
//   - An operation charges its time and memory to the execution's meter, in proportion to its operands.
//     A charge that exceeds a limit ends the execution.
//   - Each execution of a script has its own [machine]. Executions share only compiled code and read-only
//     library tables.
//   - The caller's function behind redis.call is a script's only access to the outside.
//
// Lua errors and exceeded limits unwind the Go stack as panics, which never leave the package.
//
// The [Engine] caches compiled scripts. source.go rewrites a script for the parser, and the [compiler] turns its syntax
// tree into [computation] and [statement] closures. Those compute with [value] and [table] on the machine's stack. The
// lib_*.go files are the Lua library, whose functions receive [arguments]. limits.go has the [meter], and memory.go
// charges its bytes to the process's account. convert.go translates between Lua values and Redis replies.
package script

import (
	"bytes"
	"crypto/sha1"
	"encoding/hex"
	"fmt"
	"strings"

	"unkai/internal/base/account"
	"unkai/internal/core/resp"
	"unkai/internal/server/redis/compiled"
)

// Engine holds the script cache of a process, and limits its concurrent executions. It is safe for concurrent use.
type Engine struct {
	budget *budget
	cache  *cache
}

// NewEngine returns an engine with an empty cache.
func NewEngine() *Engine {
	return &Engine{
		budget: newBudget(),
		cache:  newCache(cacheBytes),
	}
}

// Load compiles and caches a script. It charges memory as an execution does. The text of an error is a Redis error
// reply.
func (e *Engine) Load(source []byte, memory *account.Consumer) (*compiled.Script, error) {
	if len(source) > maxSource {
		return nil, errSource
	}
	if script := e.cache.findBySource(source); script != nil {
		return script, nil
	}
	p, size, err := compile(source, e.budget, memory)
	if err != nil {
		return nil, err
	}
	p.SHA = hashSource(source)
	p.Source = bytes.Clone(source)
	p.Run = p.run
	p.size = size + 2*len(source) // The key of cache.bySource is a second copy
	e.cache.add(p)
	return &p.Script, nil
}

// Lookup returns the cached script with the given hexadecimal SHA-1 in any case, or nil.
func (e *Engine) Lookup(sha string) *compiled.Script {
	if len(sha) != hex.EncodedLen(sha1.Size) {
		return nil
	}
	return e.cache.findBySHA(strings.ToLower(sha))
}

// Flush empties the cache. Scripts that were returned earlier remain valid.
func (e *Engine) Flush() { e.cache.flush() }

func hashSource(source []byte) string {
	digest := sha1.Sum(source)
	return hex.EncodeToString(digest[:])
}

// internalError starts the reply for a bug in this package.
const internalError = "ERR internal error in the script interpreter"

// program is a compiled script with its code.
type program struct {
	compiled.Script
	main       *function
	isReadOnly bool
	budget     *budget
	size       int // In the cache, in bytes
}

func (p *program) run(
	keys, args [][]byte, memory *account.Consumer, call func([][]byte) resp.Value,
) (reply resp.Value, ok bool) {
	m := &machine{
		meter:      p.budget.admit(memory),
		execute:    call,
		isReadOnly: p.isReadOnly,
	}
	defer m.release()
	defer m.stopCoroutines()
	defer func() {
		switch cause := recover().(type) {
		case nil:
		case limitError:
			reply = resp.Error(cause.Error())
		case luaError:
			reply = resp.Error(fmt.Sprintf("%s script: %s, on @%s:%d.", m.describeThrown(), p.SHA, chunkName, m.line))
		default:
			reply = resp.Error(fmt.Sprintf("%s: %v", internalError, cause))
		}
	}()
	m.keys = m.newStringList(keys)
	m.args = m.newStringList(args)
	result := m.callForValue(p.main.toValue())
	encoder := replyEncoder{m: m, remaining: maxReply + m.largestResult}
	return encoder.encode(result, 0), true
}
