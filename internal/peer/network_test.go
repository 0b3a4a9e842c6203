package peer

import (
	"fmt"
	"testing"
)

// A request that was rejected or never sent was certainly not executed.
func TestMayHaveExecuted(t *testing.T) {
	for err, want := range map[error]bool{
		ErrUnreachable: false, ErrBusy: false, ErrTooLarge: false, ErrTimeout: true, ErrConnLost: true,
		&RemoteError{"it is stopping"}: false, fmt.Errorf("node 7: %w", &RemoteError{"full"}): false,
	} {
		if got := MayHaveExecuted(err); got != want {
			t.Errorf("%v: %v, want %v", err, got, want)
		}
	}
}
