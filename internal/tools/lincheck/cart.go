package lincheck

import (
	"fmt"
	"slices"
)

// CartWrite is a read-modify-write of an always-writable key.
//
// Clients use such a key like Dynamo's shopping cart: they read all siblings and write one merged value.
type CartWrite struct {
	Value string // Unique among all writes; "" for a delete
	// Replaces lists the values that the client read. The write replaces exactly these.
	Replaces []string
	InDoubt  bool // The write may or may not have been applied
}

// VerifyCart checks the final values of an always-writable key after its replicas have converged,
// and returns the violations. Concurrent writes must all survive as siblings. An acknowledged value
// may disappear only if a client read and replaced it, and then it must not reappear.
func VerifyCart(writes []CartWrite, values []string) (violations []string) {
	replaces := map[string][]string{} // By written value: the values that it replaced
	read := map[string]bool{}         // Some client has read the value
	for _, w := range writes {
		if w.Value != "" {
			replaces[w.Value] = w.Replaces
		}
		for _, v := range w.Replaces {
			read[v] = true
		}
	}
	replaced := map[string]bool{}            // A write that certainly took effect has replaced the value
	explained := map[string]bool{}           // The value is present, or a present value or a delete has replaced it
	markExplained := func(values []string) { // Includes, transitively, the values they replaced
		for next := slices.Clone(values); len(next) > 0; {
			v := next[len(next)-1]
			next = next[:len(next)-1]
			if !explained[v] {
				explained[v] = true
				next = append(next, replaces[v]...)
			}
		}
	}
	markExplained(values)
	for _, w := range writes {
		if w.Value == "" {
			markExplained(w.Replaces)
		}
		tookEffect := !w.InDoubt || read[w.Value] || slices.Contains(values, w.Value)
		if tookEffect {
			for _, v := range w.Replaces {
				replaced[v] = true
			}
		}
	}
	for _, v := range values {
		if _, known := replaces[v]; !known {
			violations = append(violations, fmt.Sprintf("%q is present, but no client wrote it successfully", v))
		} else if replaced[v] {
			violations = append(violations, fmt.Sprintf(
				"%q reappeared after a client read it and replaced or deleted it",
				v))
		}
	}
	for _, w := range slices.Backward(writes) { // Report only the last value of a lost chain
		if !w.InDoubt && w.Value != "" && !explained[w.Value] {
			violations = append(violations, fmt.Sprintf(
				"%q is lost: it was acknowledged, and no client that read it replaced it",
				w.Value))
			markExplained([]string{w.Value})
		}
	}
	return violations
}

// VerifyCounter checks a counter that started at 0 against the numbers of increments by 1, and
// returns the violations.
func VerifyCounter(acknowledged, inDoubt, value int64) (violations []string) {
	if value < acknowledged || value > acknowledged+inDoubt {
		violations = append(violations, fmt.Sprintf(
			"the counter is %d after %d acknowledged increments and %d in doubt",
			value, acknowledged, inDoubt))
	}
	return violations
}
