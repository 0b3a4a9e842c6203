package check

import (
	"fmt"
	"slices"
)

// CartWrite is a change of an always writable key by somebody who had read it.
type CartWrite struct {
	Value string // like no other one; "": the key is deleted
	// Replaces are all values that had been read: it takes their place, and that of no other.
	Replaces []string
	InDoubt  bool // it may have happened, or not
}

// VerifyCart says what is wrong with the values that an always writable key has in the end, when
// all its replicas are equal: who wrote apart finds both values, what was acknowledged goes
// only by somebody who had read it, and then for ever.
func VerifyCart(writes []CartWrite, values []string) (wrong []string) {
	over, read := map[string][]string{}, map[string]bool{}
	for _, w := range writes {
		if w.Value != "" {
			over[w.Value] = w.Replaces
		}
		for _, v := range w.Replaces {
			read[v] = true
		}
	}
	replaced, explained := map[string]bool{}, map[string]bool{}
	explain := func(values []string) { // they and all that they took the place of
		for next := slices.Clone(values); len(next) > 0; {
			v := next[len(next)-1]
			if next = next[:len(next)-1]; !explained[v] {
				explained[v] = true
				next = append(next, over[v]...)
			}
		}
	}
	explain(values)
	for _, w := range writes {
		if w.Value == "" {
			explain(w.Replaces)
		}
		if !w.InDoubt || read[w.Value] || slices.Contains(values, w.Value) {
			for _, v := range w.Replaces {
				replaced[v] = true
			}
		}
	}
	for _, v := range values {
		if _, known := over[v]; !known {
			wrong = append(wrong, fmt.Sprintf("%q is present, but no client wrote it successfully", v))
		} else if replaced[v] {
			wrong = append(wrong, fmt.Sprintf("%q reappeared after a client read it and replaced or deleted it", v))
		}
	}
	for _, w := range slices.Backward(writes) { // the last of a line stands for all before it
		if !w.InDoubt && w.Value != "" && !explained[w.Value] {
			wrong = append(wrong, fmt.Sprintf("%q is lost: it was acknowledged, and no client that read it replaced it", w.Value))
			explain([]string{w.Value})
		}
	}
	return wrong
}

// VerifyCounter says what is wrong with a counter that began at 0 and was incremented by 1 so often.
func VerifyCounter(acknowledged, inDoubt, value int64) (wrong []string) {
	if value < acknowledged || value > acknowledged+inDoubt {
		wrong = append(wrong, fmt.Sprintf("the counter is %d after %d acknowledged increments and %d in doubt", value, acknowledged, inDoubt))
	}
	return wrong
}
