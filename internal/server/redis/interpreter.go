package redis

import (
	"time"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
)

// InterpreterConfig connects an Interpreter to its node.
type InterpreterConfig struct {
	// Settings are those of the node's Redis port. A node without that port runs commands, but no scripts.
	Settings
	Self     unkai.NodeID
	Topology func() *topology.View
	// Timeout limits how long a program runs.
	Timeout time.Duration
}

// Interpreter runs the programs of all Redis ports in the rounds of one coordinator. It implements
// command.Interpreter. The sender has checked the client's permissions, as for any operation from a peer. Only
// the further keys of a script on a group are checked here (keyContext).
//
// After the status CannotRun, the program has had no effect, and its sender must run the procedures itself.
type Interpreter struct {
	InterpreterConfig
	runner *procedureRunner
}

// NewInterpreter returns an Interpreter that reports panics to front, and uses its clock and limits.
func NewInterpreter(front *frontend.Server, cfg InterpreterConfig) *Interpreter {
	return &Interpreter{cfg, newProcedureRunner(front, cfg.Scripts, cfg.Topology)}
}

// MayRunLong implements command.Interpreter.
func (*Interpreter) MayRunLong(op *unkai.Op) bool { return hasScripts(op.Value) || op.Allowance > 0 }

// Run implements command.Interpreter. The output has the outcomes of the first procedures, and at least one.
func (in *Interpreter) Run(op *unkai.Op, item unkai.Item) (res unkai.Result, write unkai.Op, hasWrite bool) {
	if hasScripts(op.Value) && in.Listen == "" {
		return unkai.Result{Status: unkai.CannotRun, NodeWithoutScripts: in.Self}, write, false
	}
	procedures, maxValueLen, err := decodeProgram(op.Value, op.WholeGroup)
	if err != nil { // For example, a command of a later release
		return unkai.Result{Status: unkai.CannotRun}, write, false
	}
	memory := &allowance{limit: command.Allowance(op)}
	if len(item.Value) > memory.limit {
		return memory.requestMore(len(item.Value)), write, false
	}
	rec, err := in.runner.loadRecord(op, &item, maxValueLen)
	if err != nil {
		return unkai.Result{Status: unkai.Failed, Err: err}, write, false
	}
	start := time.Now()
	for i := range procedures {
		if i > 0 && (len(res.Item.Value) >= memory.limit || time.Since(start) > coordinator.MaxApplyTime) {
			break
		}
		proc := &procedures[i]
		proc.deadline = start.Add(in.Timeout)
		in.runner.apply(proc, rec, memory)
		if needed := max(memory.used, rec.size()); needed > memory.limit {
			return memory.requestMore(needed), write, false
		}
		res.Item.Value = appendOutcome(res.Item.Value, proc)
		if proc.isAborted {
			res.Number++
		}
		proc.memory.release(memory)
	}
	res.Status = unkai.OK
	if rec.changes() == 0 {
		return res, write, false
	}
	return res, rec.newWrite(), true
}

// allowance is the budget for the replies of one program. A failed reservation stays counted.
// The record's value must fit within the same limit. A program that exceeds it has no effect, and the sender
// repeats it with a larger allowance.
type allowance struct{ limit, used int }

func (a *allowance) Reserve(bytes int) bool {
	a.used += bytes
	return a.used <= a.limit
}

func (a *allowance) Release(bytes int) { a.used -= bytes }

// maxAllowance keeps an output within one message. The sender's queue runs larger procedures.
const maxAllowance = 8 << 20

const _ = uint64(peer.MaxBodyLen - maxAllowance)

// requestMore returns the result of a program that needs more bytes. The allowance at least doubles, which
// bounds the number of attempts.
func (a *allowance) requestMore(bytes int) unkai.Result {
	if bytes > maxAllowance {
		return unkai.Result{Status: unkai.CannotRun}
	}
	return unkai.Result{
		Status: unkai.NeedsAllowance,
		Size:   min(max(bytes+command.DefaultAllowance, 2*a.limit), maxAllowance),
	}
}
