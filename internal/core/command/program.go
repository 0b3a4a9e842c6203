package command

import "unkai"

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
	Run(op *unkai.Op, item unkai.Item, budget Budget) (res unkai.Result, write unkai.Op, hasWrite bool)
	// MayRunLong reports whether op's program can take much longer than a plain operation, even on a small value.
	MayRunLong(op *unkai.Op) bool
}

// ApplyProgram is ApplyInPlace for an unkai.Program. in may be nil.
func (env Env) ApplyProgram(
	in Interpreter, it *unkai.Item, op *unkai.Op, res *unkai.Result, scratch []byte,
) (Effect, []byte) {
	if in == nil {
		*res = unkai.Result{Status: unkai.CannotRun}
		return Effect{}, scratch
	}
	expired := env.hasExpired(it)
	if expired {
		*it = unkai.Item{}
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
