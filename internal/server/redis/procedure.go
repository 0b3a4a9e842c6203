package redis

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// maxProcedureWork limits the sum of the value's size over the commands of a script or transaction. A
// command on a hash or collection takes time in proportion to that size.
const maxProcedureWork = 256 << 20

var (
	errTooMuchWork = errors.New("the transaction has too many commands for a value of this size; split it")
	errRunTimeout  = errors.New("the script or transaction timed out")
	errPanic       = errors.New("internal error; see the server's log")
)

// call is a command with one key, or a script.
type call struct {
	cmd    *rediscmd.Command
	args   [][]byte
	script *scriptCall
}

func (c call) mayWrite() bool {
	if c.script != nil {
		return !c.script.readOnly
	}
	return c.cmd.Writes()
}

// version identifies a state of a key. A touch changes only the expiration time. An absent key has
// the zero version.
type version struct {
	cas    uint64
	expiry int64
}

func versionOf(res *unkai.Result) version {
	if res.Status != unkai.OK {
		return version{}
	}
	return version{cas: res.Item.CAS, expiry: res.Item.Expiry}
}

// procedure is a sequence of calls that takes effect on one key atomically. It may run several times.
type procedure struct {
	key          []byte // As stored
	calls        []call
	isExec       bool     // The reply is the array of the calls' replies
	watched      *version // If set, the calls run only if the key has this version
	isEventual   bool     // The key is always-writable, so a script may only read it
	isScriptPart bool     // The first error of a call ends the procedure, and is its reply

	budget overdraft // Of its connection

	// A queue owns the remaining fields until it signals done.
	arrival   time.Time
	deadline  time.Time
	done      *sync.WaitGroup
	conflicts int           // Commits that have failed because the key had changed
	work      int           // Of the latest run; see maxProcedureWork
	waited    time.Duration // Until its latest cycle, and for the earlier procedures of that cycle
	ran       time.Duration // In its latest cycle
	memory    reservation   // For the reply
	outcome
}

// outcome is the result of a procedure's latest run.
type outcome struct {
	reply  resp.Value // Valid if err is nil
	wrote  bool
	status unkai.Status
	err    error
	logged bool // The slow log already has the procedure
}

func newProcedure(key []byte, c call) *procedure { return &procedure{key: key, calls: []call{c}} }

func (proc *procedure) mayWrite() bool { return slices.ContainsFunc(proc.calls, call.mayWrite) }

func (proc *procedure) hasScript() bool {
	return slices.ContainsFunc(proc.calls, func(c call) bool { return c.script != nil })
}

// isHuge reports whether a copy of the procedure's arguments would exceed the memory of a batch of programs.
func (proc *procedure) isHuge() bool {
	bytes := 0
	count := func(args ...[]byte) {
		for _, arg := range args {
			bytes += len(arg) + 1
		}
	}
	for _, c := range proc.calls {
		count(c.args...)
		if c.script != nil {
			count(c.script.source)
			count(c.script.keys...)
			count(c.script.args...)
		}
	}
	return bytes > maxProgramBatch
}

func (proc *procedure) isLate() bool { return time.Until(proc.deadline) < 0 }

// describe returns the finished procedure as one get or set.
func (proc *procedure) describe() (*unkai.Op, *unkai.Result) {
	op := &unkai.Op{Key: proc.key}
	if proc.wrote || (proc.err != nil && proc.mayWrite()) {
		op.Kind = unkai.Set
	}
	return op, &unkai.Result{Status: proc.status, Err: proc.err, Noted: proc.logged}
}

// fail records that the procedure has no effect.
func (proc *procedure) fail(err error) { proc.outcome = outcome{status: unkai.Failed, err: err} }

// loseReply records a failure after the procedure has run. It is in doubt if the procedure wrote.
func (proc *procedure) loseReply(err error) {
	wrote := proc.wrote
	proc.fail(err)
	if wrote {
		proc.status, proc.wrote = unkai.InDoubt, true
	}
}

// apply runs a procedure, and reserves its reply in b.
func (r *procedureRunner) apply(proc *procedure, key *loadedKey, b budget) {
	k, loaded := &key.Key, key.loaded
	proc.memory.release(b)
	proc.outcome = outcome{status: unkai.OK}
	if proc.watched != nil && (k.Changes > 0 || *proc.watched != loaded) {
		proc.reply = resp.NullArray
		return
	}
	before := *k
	if err := r.runCalls(proc, k, b); err != nil {
		*k = before
		proc.fail(err)
		return
	}
	proc.wrote = k.Changes != before.Changes
	if !proc.wrote && !k.Exists {
		proc.status = unkai.Miss
	}
	if proc.wrote && (!k.Exists || !rediskey.IsString(k.Flags)) {
		r.front.RecordCollectionSize(proc.key, len(before.Value), len(k.Value), k.MaxValueLen)
	}
}

func (r *procedureRunner) runCalls(proc *procedure, k *rediscmd.Key, b budget) (err error) {
	defer func() { // The calls change only k, so the other procedures can continue
		if p := recover(); p != nil {
			r.front.RecordPanic("a Redis command failed after a panic", slog.Any("panic", p))
			err = errPanic
		}
	}()
	var replies []resp.Value
	proc.work = 0
	for _, call := range proc.calls {
		proc.work += len(k.Value)
		switch {
		case proc.work > maxProcedureWork:
			return errTooMuchWork
		case call.script != nil:
			proc.reply = proc.runScript(r.scripts, call.script, k, r.scripts.clock.read(k.Now))
		default:
			proc.reply = call.cmd.Run(k, call.args)
		}
		if (proc.isExec || call.script != nil) && proc.isLate() {
			return errRunTimeout
		}
		var ok bool
		proc.reply, ok = proc.memory.keep(b, proc.reply)
		if !ok {
			return frontend.ErrNoBufferMemory
		}
		if !proc.isExec || (proc.isScriptPart && proc.reply.IsError()) {
			return nil
		}
		replies = append(replies, proc.reply)
	}
	proc.reply = resp.Array(replies...)
	return nil
}
