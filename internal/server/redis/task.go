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

// maxTaskWork limits the sum of the value's size over the commands of a script or transaction. A
// command on a hash or collection takes time in proportion to that size.
const maxTaskWork = 256 << 20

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

// task is a sequence of calls that takes effect on one key atomically. It may run several times.
type task struct {
	key          []byte // As stored
	calls        []call
	isExec       bool     // The reply is the array of the calls' replies
	watched      *version // If set, the calls run only if the key has this version
	isEventual   bool     // The key is always-writable, so a script may only read it
	isScriptPart bool     // The first error of a call ends the task, and is its reply

	budget overdraft // Of its connection

	// A queue owns the remaining fields until it signals done.
	arrival   time.Time
	deadline  time.Time
	done      *sync.WaitGroup
	conflicts int           // Commits that have failed because the key had changed
	work      int           // Of the latest run; see maxTaskWork
	waited    time.Duration // Until its latest cycle, and for the earlier tasks of that cycle
	ran       time.Duration // In its latest cycle
	memory    reservation   // For the reply
	outcome
}

// outcome is the result of a task's latest run.
type outcome struct {
	reply  resp.Value // Valid if err is nil
	wrote  bool
	status unkai.Status
	err    error
	logged bool // The slow log already has the task
}

func newTask(key []byte, c call) *task { return &task{key: key, calls: []call{c}} }

func (t *task) mayWrite() bool { return slices.ContainsFunc(t.calls, call.mayWrite) }

func (t *task) hasScript() bool {
	return slices.ContainsFunc(t.calls, func(c call) bool { return c.script != nil })
}

// isHuge reports whether a copy of the task's arguments would exceed the memory of a batch of programs.
func (t *task) isHuge() bool {
	bytes := 0
	count := func(args ...[]byte) {
		for _, arg := range args {
			bytes += len(arg) + 1
		}
	}
	for _, c := range t.calls {
		count(c.args...)
		if c.script != nil {
			count(c.script.source)
			count(c.script.keys...)
			count(c.script.args...)
		}
	}
	return bytes > maxProgramBatch
}

func (t *task) isLate() bool { return time.Until(t.deadline) < 0 }

// describe returns the finished task as one get or set.
func (t *task) describe() (*unkai.Op, *unkai.Result) {
	op := &unkai.Op{Key: t.key}
	if t.wrote || (t.err != nil && t.mayWrite()) {
		op.Kind = unkai.Set
	}
	return op, &unkai.Result{Status: t.status, Err: t.err, Noted: t.logged}
}

// fail records that the task has no effect.
func (t *task) fail(err error) { t.outcome = outcome{status: unkai.Failed, err: err} }

// loseReply records a failure after the task has run. It is in doubt if the task wrote.
func (t *task) loseReply(err error) {
	wrote := t.wrote
	t.fail(err)
	if wrote {
		t.status, t.wrote = unkai.InDoubt, true
	}
}

// apply runs a task, and reserves its reply in b.
func (r *taskRunner) apply(t *task, key *loadedKey, b budget) {
	k, loaded := &key.Key, key.loaded
	t.memory.release(b)
	t.outcome = outcome{status: unkai.OK}
	if t.watched != nil && (k.Changes > 0 || *t.watched != loaded) {
		t.reply = resp.NullArray
		return
	}
	before := *k
	if err := r.runCalls(t, k, b); err != nil {
		*k = before
		t.fail(err)
		return
	}
	t.wrote = k.Changes != before.Changes
	if !t.wrote && !k.Exists {
		t.status = unkai.Miss
	}
	if t.wrote && (!k.Exists || !rediskey.IsString(k.Flags)) {
		r.front.RecordCollectionSize(t.key, len(before.Value), len(k.Value), k.MaxValueLen)
	}
}

func (r *taskRunner) runCalls(t *task, k *rediscmd.Key, b budget) (err error) {
	defer func() { // The calls change only k, so the other tasks can continue
		if p := recover(); p != nil {
			r.front.RecordPanic("a Redis command failed after a panic", slog.Any("panic", p))
			err = errPanic
		}
	}()
	var replies []resp.Value
	t.work = 0
	for _, call := range t.calls {
		t.work += len(k.Value)
		switch {
		case t.work > maxTaskWork:
			return errTooMuchWork
		case call.script != nil:
			t.reply = t.runScript(r.scripts, call.script, k, r.scripts.clock.read(k.Now))
		default:
			t.reply = call.cmd.Run(k, call.args)
		}
		if (t.isExec || call.script != nil) && t.isLate() {
			return errRunTimeout
		}
		var ok bool
		t.reply, ok = t.memory.keep(b, t.reply)
		if !ok {
			return frontend.ErrNoBufferMemory
		}
		if !t.isExec || (t.isScriptPart && t.reply.IsError()) {
			return nil
		}
		replies = append(replies, t.reply)
	}
	t.reply = resp.Array(replies...)
	return nil
}
