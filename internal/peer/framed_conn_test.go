package peer

import (
	"errors"
	"testing"
)

// A blocked write does not time out while the reader is busy with a recent heartbeat. It does if
// nothing has been read for as long.
func TestRecentInputPreventsWriteTimeout(t *testing.T) {
	const now = 10 * writeTimeoutTicks
	for lastRead, want := range map[int64]error{now: nil, now - writeTimeoutTicks: errWriteTimeout} {
		fc := framedConn{clock: newClock(), localDelay: new(failureDetector), detector: new(failureDetector)}
		fc.writingSince.Store(now - writeTimeoutTicks)
		fc.lastRead.Store(lastRead)
		if _, err := fc.checkLiveness(now, minPingInterval); !errors.Is(err, want) {
			t.Errorf("last read %d ticks ago: got %v, want %v", now-lastRead, err, want)
		}
	}
}
