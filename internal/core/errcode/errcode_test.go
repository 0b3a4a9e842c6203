package errcode

import (
	"errors"
	"fmt"
	"testing"
)

func TestErrorsMatchByCode(t *testing.T) {
	err := fmt.Errorf("node 2: %w", Wrap(TooFewReplicas, New(Corrupt, "bad checksum")))
	if Of(err) != TooFewReplicas || err.Error() != "node 2: bad checksum" {
		t.Errorf("code %q, text %q", Of(err), err)
	}
	for code, want := range map[Code]bool{TooFewReplicas: true, Corrupt: true, StoreFull: false} {
		if got := errors.Is(err, New(code, "another text")); got != want {
			t.Errorf("matches %s: got %v, want %v", code, got, want)
		}
	}
}

// The texts are spelled out because releases have sent them.
func TestInferFromPeer(t *testing.T) {
	for text, want := range map[string]Code{
		"overloaded: too many operations at once; try again later": Overloaded,
		"a message between nodes is not well formed":               MalformedMessage,
		"flush_all is disabled on this node":                       FlushDisabled,
		"timeout":                                                  "",
	} {
		if got := InferFromPeer("node 2: " + text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
