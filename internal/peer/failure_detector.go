package peer

import (
	"sync"
	"sync/atomic"
	"time"
)

// failureDetector computes the adaptive timeout after which an unresponsive node counts as dead: a multiple of the
// longest recent silence in its traffic. On an overloaded machine all nodes are slow, and a slow node is not dead.
// Silences and timeouts exclude the round trip of a ping, so distance is not multiplied. All connections with a
// node share one detector. Times are in ticks.
//
// A silence is a time without input while the node owed some. framedConn records the silences, and closes a
// connection whose silence exceeds the timeout. See docs/decisions/failure-detection.md.
type failureDetector struct {
	lastSeen  atomic.Int64 // Tick of the last input on any connection
	lastPing  atomic.Int64 // Tick of the last ping from the node
	roundTrip roundTripEstimator

	mu         sync.Mutex // Guards the fields below
	maxSilence [2]int64   // In the current and the previous window
	window     int64      // Number of the current window

	timedOutBootID uint64 // The process that was last disconnected as unresponsive; 0 if none
	timedOutAt     int64  // Tick of its first timeout in that outage
}

const (
	minTimeoutTicks = int64(500 * time.Millisecond / tick) // Allows a failover within a second
	maxTimeoutTicks = int64(2 * time.Second / tick)        // Equals the default request timeout
	timeoutFactor   = 3                                    // The timeout is this many times the longest silence
	windowTicks     = int64(30 * time.Second / tick)       // A silence counts for one to two windows
)

func (d *failureDetector) markSeen(now int64) {
	if d.lastSeen.Load() < now { // Avoid repeated stores within one tick
		d.lastSeen.Store(now)
	}
}

// recordSilence records a silence in the node's traffic that has just ended.
func (d *failureDetector) recordSilence(now, silence int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rotateWindow(now)
	d.maxSilence[0] = max(d.maxSilence[0], silence)
}

// roundTripTicks returns the network round trip, rounded to the nearest tick.
func (d *failureDetector) roundTripTicks() int64 { return int64((d.roundTrip.load() + tick/2) / tick) }

// recordTimeout records that a connection to a process was closed as unresponsive.
func (d *failureDetector) recordTimeout(now int64, bootID uint64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.timedOutBootID != bootID { // Other connections time out later in the same outage
		d.timedOutBootID = bootID
		d.timedOutAt = now
	}
}

// recordReconnect raises the timeout if the process that timed out returns so soon that it was
// probably only slow. No permitted timeout would have covered a longer outage, so such an outage
// does not delay the detection of the next one.
func (d *failureDetector) recordReconnect(now int64, bootID uint64) {
	d.mu.Lock()
	wasSlow := d.timedOutBootID == bootID && now-d.timedOutAt <= maxTimeoutTicks+dialRoundTrips*d.roundTripTicks()
	d.timedOutBootID = 0
	d.mu.Unlock()
	if wasSlow {
		// The process was silent for at least this long, so the timeout becomes at least timeoutFactor times as long.
		d.recordSilence(now, minTimeoutTicks)
	}
}

// recordLocalDelay records a scheduling delay of this process, which can make other nodes appear
// slow. It counts as a silence of one heartbeat interval plus the delay.
func (d *failureDetector) recordLocalDelay(now, delay int64) {
	d.recordSilence(now, heartbeatTicks+delay)
}

func (d *failureDetector) timeoutTicks(now int64) int64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rotateWindow(now)
	return min(max(timeoutFactor*max(d.maxSilence[0], d.maxSilence[1]), minTimeoutTicks), maxTimeoutTicks)
}

func (d *failureDetector) rotateWindow(now int64) {
	window := now / windowTicks
	switch window - d.window {
	case 0:
		return
	case 1:
		d.maxSilence = [2]int64{0, d.maxSilence[0]}
	default:
		d.maxSilence = [2]int64{}
	}
	d.window = window
}
