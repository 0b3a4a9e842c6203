package redis

import (
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
)

// InterpreterConfig connects an Interpreter to its node.
type InterpreterConfig struct {
	// Settings are those of the node's Redis port. A node without that port runs commands, but no scripts.
	Settings
	Self     kv.NodeID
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
func (*Interpreter) MayRunLong(op *kv.Op) bool { return hasScripts(op.Value) }

// Run implements command.Interpreter. The output, res.Item.Value, has the outcomes of the first procedures, and at
// least one. res.Number counts the transactions that WATCH has aborted, and res.Size is the growth of the value.
func (in *Interpreter) Run(
	op *kv.Op, item kv.Item, budget command.Budget,
) (res kv.Result, write kv.Op, hasWrite bool) {
	if hasScripts(op.Value) && in.Listen == "" { // This node has no Redis port
		return kv.Result{Status: kv.CannotRun, NodeWithoutScripts: in.Self}, write, false
	}
	procedures, maxValueLen, err := decodeProgram(op.Value, op.WholeGroup)
	if err != nil { // For example, a command of a later release
		return kv.Result{Status: kv.CannotRun}, write, false
	}
	rec, err := in.runner.loadRecord(op, &item, maxValueLen)
	if err != nil {
		return kv.Result{Status: kv.Failed, Err: err}, write, false
	}
	memory := &programMemory{budget: budget}
	start := time.Now()
	for i := range procedures {
		if i > 0 && (len(res.Item.Value) >= maxProgramBatch || time.Since(start) > coordinator.MaxApplyTime) {
			break
		}
		proc := &procedures[i]
		proc.deadline = start.Add(in.Timeout)
		in.runner.apply(proc, rec, memory)
		if needed := max(memory.used, rec.size()); !memory.cover(needed) {
			return requestMemory(needed), write, false
		}
		res.Item.Value = appendOutcome(res.Item.Value, proc)
		if proc.isAborted {
			res.Number++
		}
	}
	res.Status = kv.OK
	res.Size = max(rec.size()-len(item.Value), 0)
	if rec.changes() == 0 {
		return res, write, false
	}
	return res, rec.newWrite(), true
}

// programMemory charges the replies of one program to its operation. A failed reservation stays counted.
type programMemory struct {
	budget command.Budget // Nil means unlimited
	used   int
}

func (m *programMemory) Reserve(bytes int) bool {
	m.used += bytes
	return m.cover(m.used)
}

func (m *programMemory) Release(bytes int) { m.used -= bytes }

func (m *programMemory) cover(bytes int) bool {
	if bytes > command.MaxProgramBytes {
		return false
	}
	return bytes <= freeBytes || m.budget == nil || m.budget.Cover(bytes)
}

// The output of a program must fit into one message between nodes.
const _ = uint64(peer.MaxBodyLen - 2*command.MaxProgramBytes)

// requestMemory returns the result of a program that has stopped at a need of this many bytes. It asks for twice as
// much, which bounds the number of attempts.
func requestMemory(bytes int) kv.Result {
	if bytes > command.MaxProgramBytes {
		return kv.Result{Status: kv.CannotRun}
	}
	return coordinator.DeferredResult(min(2*bytes, command.MaxProgramBytes))
}
