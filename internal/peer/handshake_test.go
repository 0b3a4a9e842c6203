package peer

import (
	"errors"
	"strings"
	"testing"
)

// On each side, the error distinguishes the expected node from the actual one.
func TestWrongNodeErrorText(t *testing.T) {
	caller, listener := hello{self: 0xc, want: 0xe}, hello{self: 0x1}
	for want, err := range map[string]error{
		"found 0000000000000001": handshakeError(helloWrongNode, &caller, &listener),
		"the caller expected 000000000000000e, but this is 0000000000000001": handshakeError(helloWrongNode, &listener, &caller),
	} {
		if !errors.Is(err, errWrongNode) || !strings.HasSuffix(err.Error(), want) {
			t.Errorf("%v, want %q", err, want)
		}
	}
}
