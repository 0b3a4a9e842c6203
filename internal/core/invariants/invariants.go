// Package invariants checks conditions that only a bug can violate.
//
// The checks run under the race detector and with the build tag "invariants". Each caller tests
// the constant Enabled first, so the compiler removes the check from all other builds:
//
//	if invariants.Enabled && next < previous {
//		invariants.Fail("ballot fell from %v to %v", previous, next)
//	}
package invariants

import "fmt"

// Fail reports a violated invariant by panicking.
func Fail(format string, args ...any) {
	panic("invariant violated: " + fmt.Sprintf(format, args...))
}
