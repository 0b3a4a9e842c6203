package command

import "unkai/internal/core/kv"

// MaxProgramBytes limits the value and the output of a program, so that the output fits into one message. The sender
// runs larger procedures itself.
const MaxProgramBytes = 8 << 20

// Budget is the memory that one operation may use for its values.
type Budget interface {
	// Cover reports whether the operation may hold this many bytes in total. If it may not, it must have no effect.
	Cover(bytes int) bool
}

// Interpreter runs a program on the key's item, and returns its output and at most one ordinary write. It may run only
// the first commands, and the sender then sends the rest again. It may run one program several times, and at most one
// of those runs takes effect.
type Interpreter interface {
	// Run runs op's program on a raw item. If hasWrite is set, the result is valid only after write. A nil budget
	// has no limit.
	Run(op *kv.Op, item kv.Item, budget Budget) (res kv.Result, write kv.Op, hasWrite bool)
	// MayRunLong reports whether op's program can take much longer than a plain operation, even on a small value.
	MayRunLong(op *kv.Op) bool
}

// ApplyProgram is ApplyInPlace for a kv.Program. If in is nil, the status is kv.CannotRun.
func (env Env) ApplyProgram(
	in Interpreter, it *kv.Item, op *kv.Op, res *kv.Result, scratch []byte,
) (Effect, []byte) {
	if in == nil {
		*res = kv.Result{Status: kv.CannotRun}
		return Effect{}, scratch
	}
	expired := env.hasExpired(it)
	if expired {
		*it = kv.Item{}
	}
	output, write, hasWrite := in.Run(op, *it, env.Budget)
	var effect Effect
	if hasWrite {
		write.Limits = op.Limits
		effect, scratch = env.ApplyInPlace(it, &write, res, scratch)
		if res.Err != nil { // A limit has rejected the write
			output = *res
		}
	}
	*res = output
	effect.Changed = effect.Changed || expired
	return effect, scratch
}
