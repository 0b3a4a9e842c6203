package command

import "unkai"

// An Interpreter runs a program on the key's item, and returns its output and at most one ordinary write. It may
// run only the first commands, and the sender then sends the rest again. A program whose value or reply exceeds
// [unkai.Op.Allowance] has no effect. Its result is unkai.NeedsAllowance with a larger allowance to try, or
// unkai.CannotRun if none would be enough.

// DefaultAllowance is the size up to which a program's value and output need no reservation by its sender.
const DefaultAllowance = 16 << 10

// MaxAllowance is the upper bound of unkai.Op.Allowance: a value and a reply of the maximum size.
const MaxAllowance = 2 * unkai.MaxValueLen

// Allowance returns the maximum size of a program's value, and of each reply in its output.
func Allowance(op *unkai.Op) int {
	return int(max(op.Allowance, DefaultAllowance))
}

// Interpreter runs programs. It may run one several times, and at most one of those runs takes effect.
type Interpreter interface {
	// Run runs op's program on a raw item. If hasWrite is set, the result is valid only after write.
	Run(op *unkai.Op, item unkai.Item) (res unkai.Result, write unkai.Op, hasWrite bool)
	// MayRunLong reports whether op's program can take much longer than a plain operation.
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
	output, write, hasWrite := in.Run(op, *it)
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
