package redis

import (
	"errors"
	"log/slog"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
	"unkai/internal/datapath/hold"
	"unkai/internal/server/frontend"
)

// maxProcedureWork limits the sum of the value's size over the commands of a script or transaction. A
// command on a hash or collection takes time in proportion to that size.
// A procedure that exceeds the limit fails with an error.
const maxProcedureWork = 256 << 20

var (
	errTooMuchWork = frontend.ClientError("the transaction has too many commands for a value of this size; split it")
	errRunTimeout  = errors.New("the script or transaction timed out")
	errPanic       = errors.New("internal error; see the server's log")
)

// call is a command or a script whose keys are in one record.
type call struct {
	cmd    *rediscmd.Command
	args   [][]byte
	script *scriptCall
	db     int // The database of its keys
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

func versionOf(res *kv.Result) version {
	if res.Status != kv.OK {
		return version{}
	}
	return version{cas: res.Item.CAS, expiry: res.Item.Expiry}
}

// watchedKey is a key whose version WATCH has read.
type watchedKey struct {
	key     []byte // As stored
	version version
}

// procedure is a sequence of calls that takes effect on one record atomically. It may run several times. At most
// one run takes effect. A procedure either travels to the record's coordinator in a program (programs.go), or waits
// in a local queue (queue.go).
//
// A script that uses several records is first reduced to its commands (runScriptAsTransaction). A script part is a
// procedure with some of those commands, all on one record.
type procedure struct {
	key          []byte // The record ID; see record_id.go
	calls        []call
	isExec       bool         // The reply is the array of the calls' replies
	watched      []watchedKey // The calls run only if these keys have not changed
	isEventual   bool         // The key is always-writable, so a script may only read it
	isScriptPart bool         // The first error of a call ends the procedure, and is its reply

	budget     overdraft  // Of its connection
	keyContext keyContext // Of its connection; only a procedure on a group needs it
	isHolding  bool       // Its stage has a hold in place

	// A queue owns the remaining fields until it signals done.
	arrival   time.Time
	deadline  time.Time
	done      *sync.WaitGroup
	conflicts int           // Commits that have failed because the key had changed
	work      int           // Of the latest run; see maxProcedureWork
	waited    time.Duration // Until its latest cycle, and for the earlier procedures of that cycle
	ran       time.Duration // In its latest cycle
	memory    reservation   // For the reply
	hold      hold.Tag      // Of the holds that the reply must wait for
	outcome
}

// outcome is the result of a procedure's latest run.
type outcome struct {
	reply     resp.Value // Valid if err is nil
	wrote     bool
	status    kv.Status
	err       error
	logged    bool // The slow log already has the procedure
	isAborted bool // A watched key has changed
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
	for _, w := range proc.watched {
		count(w.key)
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

// describe stores the finished procedure in op and res, as one get or set.
func (proc *procedure) describe(op *kv.Op, res *kv.Result) {
	*op = kv.Op{}
	addressRecord(op, proc.key)
	if proc.wrote || (proc.err != nil && proc.mayWrite()) {
		op.Kind = kv.Set
	}
	*res = kv.Result{Status: proc.status, Err: proc.err, Noted: proc.logged}
}

// fail records that the procedure has no effect.
func (proc *procedure) fail(err error) { proc.outcome = outcome{status: kv.Failed, err: err} }

// loseReply records a failure after the procedure has run. It is in doubt if the procedure wrote.
func (proc *procedure) loseReply(err error) {
	wrote := proc.wrote
	proc.fail(err)
	if wrote {
		proc.status, proc.wrote = kv.InDoubt, true
	}
}

// apply runs a procedure, and reserves its reply in b.
func (r *procedureRunner) apply(proc *procedure, rec *loadedRecord, b budget) {
	proc.memory.release(b)
	proc.outcome = outcome{status: kv.OK}
	switch isUnchanged, err := rec.matchesWatch(proc); {
	case err != nil:
		proc.fail(err)
		return
	case !isUnchanged:
		proc.reply, proc.isAborted = resp.NullArray, true
		return
	}
	before := rec.takeSnapshot()
	changesBefore := rec.changes()
	if err := r.runCalls(proc, rec, b); err != nil {
		rec.restore(&before)
		proc.fail(err)
		return
	}
	proc.wrote = rec.changes() != changesBefore
	if !proc.wrote && !rec.exists() {
		proc.status = kv.Miss
	}
	k := &rec.item
	mayBeCollection := !k.Exists || !rediskey.IsString(k.Flags)
	if proc.wrote && rec.group == nil && mayBeCollection { // The coordinator records the size of a group
		r.front.RecordCollectionSize(rec.key, len(before.item.Value), len(k.Value), k.MaxValueLen)
	}
}

func (r *procedureRunner) runCalls(proc *procedure, rec *loadedRecord, b budget) (err error) {
	defer func() { // The calls change only rec, so the other procedures can continue
		if p := recover(); p != nil {
			r.front.RecordPanic("a Redis command failed after a panic", slog.Any("panic", p))
			err = errPanic
		}
	}()
	var replies []resp.Value
	proc.work = 0
	for _, call := range proc.calls {
		switch {
		case call.script == nil:
			proc.reply, err = rec.runCommand(proc, call)
		case proc.work > maxProcedureWork:
			err = errTooMuchWork
		default:
			proc.reply = proc.runScript(r.scripts, call, rec, r.scripts.clock.read(rec.item.Now))
		}
		if err != nil {
			return err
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
