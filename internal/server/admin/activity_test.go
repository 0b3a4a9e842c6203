package admin

import (
	"fmt"
	"testing"
)

// A hidden key must not leak through the error text.
func TestRedactKey(t *testing.T) {
	for text, want := range map[string]string{
		fmt.Sprintf("node 7: memory: key %q: damaged", `a"b`): "node 7: memory: key …",
		"user app may not write this key":                     "user app may not write this key",
		"":                                                    "",
	} {
		if got := redactKey(text); got != want {
			t.Errorf("%s: %q", text, got)
		}
	}
}
