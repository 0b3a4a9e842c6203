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
