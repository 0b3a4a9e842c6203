// Package mutantswitch enables mutants at run time. The command mutants inserts calls of this package into a copy of
// the module. Each function behaves like the code that it replaces, unless its mutant is enabled.
package mutantswitch

import (
	"cmp"
	"os"
	"strconv"
	"strings"
)

const (
	// EnabledVariable names the environment variable that lists the numbers of the enabled mutants.
	EnabledVariable = "UNKAI_MUTANTS"
	// TraceVariable names the environment variable with the path of the trace. A process appends a mutant's number to
	// the trace when that mutant first changes a value or skips a call.
	TraceVariable = "UNKAI_MUTANTS_TRACE"
	// Limit is the maximum size of a sample.
	Limit = 1 << 16
)

var enabled, traced [Limit]bool

var tracePath = os.Getenv(TraceVariable)

func init() {
	for field := range strings.FieldsSeq(os.Getenv(EnabledVariable)) {
		mutant, err := strconv.Atoi(field)
		if err != nil {
			panic(err)
		}
		enabled[mutant] = true
	}
}

// trace does not synchronize, because that would hide a removed lock from the race detector. A number may therefore
// appear twice.
//
//go:norace
func trace(mutant int) {
	if traced[mutant] {
		return
	}
	traced[mutant] = true
	file, err := os.OpenFile(tracePath, os.O_WRONLY|os.O_APPEND, 0)
	if err == nil {
		_, err = file.WriteString(strconv.Itoa(mutant) + "\n")
		err = cmp.Or(err, file.Close())
	}
	if err != nil {
		panic(err)
	}
}

// Skip reports whether the mutant is enabled.
func Skip(mutant int) bool {
	if enabled[mutant] {
		trace(mutant)
	}
	return enabled[mutant]
}

// Call returns the result of call. The mutant returns nil without calling it.
func Call(mutant int, call func() error) error {
	if Skip(mutant) {
		return nil
	}
	return call()
}

// Negate returns value. The mutant returns the opposite.
func Negate(mutant int, value bool) bool { return value != Skip(mutant) }

// Force returns value. The mutant returns forced.
func Force(mutant int, forced, value bool) bool { return value != (value != forced && Skip(mutant)) }

// Less returns a < b. The mutant returns a <= b.
func Less[T cmp.Ordered](mutant int, a, b T) bool { return a < b || a == b && Skip(mutant) }

// LessOrEqual returns a <= b. The mutant returns a < b.
func LessOrEqual[T cmp.Ordered](mutant int, a, b T) bool { return a < b || a == b && !Skip(mutant) }

// Greater returns a > b. The mutant returns a >= b.
func Greater[T cmp.Ordered](mutant int, a, b T) bool { return Less(mutant, b, a) }

// GreaterOrEqual returns a >= b. The mutant returns a > b.
func GreaterOrEqual[T cmp.Ordered](mutant int, a, b T) bool { return LessOrEqual(mutant, b, a) }
