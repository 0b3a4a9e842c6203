package sim

import (
	"bytes"
	"math/rand/v2"
	"time"

	"unkai/internal/core/slowness"
	"unkai/internal/peer"
)

// SlowKind is the resource that a SlowFault affects.
type SlowKind string

// The kinds of slow faults.
const (
	SlowDisk       SlowKind = "disk"          // Each fsync takes at least Delay
	SlowCPU        SlowKind = "cpu"           // The node handles messages only at multiples of Delay
	SlowInbound    SlowKind = "inbound link"  // Messages to the node take Delay longer
	SlowOutbound   SlowKind = "outbound link" // Messages from the node take Delay longer
	NoLargePackets SlowKind = "large packets" // Large messages to and from the node are lost
)

// SlowFault makes one node slow. The zero value is no fault.
type SlowFault struct {
	Kind  SlowKind
	Delay time.Duration
	// Intermittent suspends the fault for the second half of every two seconds.
	Intermittent bool
}

const (
	maxPacketBytes = 1400
	// diskPollInterval is how soon a slow fsync notices that the fault has ended.
	diskPollInterval = 10 * time.Millisecond
)

// maxMildDelay lets a request finish within its timeout although it needs the slow node. It can take five round
// trips: two behind an earlier round, one for a permit, and two of its own. A slow CPU delays both directions.
const maxMildDelay = 120 * time.Millisecond

// isSevere reports whether a request that needs the slow node may time out.
func (f SlowFault) isSevere() bool { return f.Delay > maxMildDelay || f.Kind == NoLargePackets }

func randomSlowFault(r *rand.Rand) SlowFault {
	kinds := []SlowKind{SlowDisk, SlowDisk, SlowCPU, SlowInbound, SlowOutbound, NoLargePackets}
	return SlowFault{kinds[r.IntN(len(kinds))], 30 * time.Millisecond << r.IntN(7), r.IntN(3) == 0}
}

// runningSlowFault is a SlowFault with its times.
type runningSlowFault struct {
	SlowFault
	start time.Time
	end   time.Time
}

func (h *host) slowDown(f SlowFault, length time.Duration) {
	h.slow.Store(&runningSlowFault{f, time.Now(), time.Now().Add(length)})
}

// slowDelay returns the delay of h's current fault if it is of the given kind, and otherwise 0.
func (h *host) slowDelay(kind SlowKind) time.Duration {
	f := h.slow.Load()
	if f == nil || f.Kind != kind || !time.Now().Before(f.end) || f.Intermittent && time.Since(f.start)/time.Second%2 == 1 {
		return 0
	}
	return f.Delay
}

// slowMessageDelay returns what slow faults add to the latency of a message. to may be nil.
func slowMessageDelay(from, to *host) time.Duration {
	if to == nil {
		return 0
	}
	delay := from.slowDelay(SlowOutbound) + to.slowDelay(SlowInbound)
	if period := max(from.slowDelay(SlowCPU), to.slowDelay(SlowCPU)); period > 0 {
		delay += period - time.Duration(time.Now().UnixNano())%period
	}
	return delay
}

func isDroppedForSize(from, to *host, body []byte) bool {
	return len(body) > maxPacketBytes && from.slowDelay(NoLargePackets)+to.slowDelay(NoLargePackets) > 0
}

// copyMessage returns the body of a request or response from h, as its receiver gets it. Any goroutine may call it.
func (h *host) copyMessage(kind peer.Kind, body []byte) []byte {
	if kind != peer.MsgHealth || !h.hidesVerdict.Load() {
		return bytes.Clone(body)
	}
	report, err := slowness.DecodeReport(body)
	if err != nil { // A rejection
		return bytes.Clone(body)
	}
	report.Self = slowness.Verdict{}
	return report.AppendTo(nil)
}

// syncTimer delays and measures the fsyncs of an Engine. Engine.mu guards it.
type syncTimer struct {
	extraDelay func() time.Duration // nil means none
	latency    time.Duration
}

// awaitSync sleeps for the duration of one fsync.
func (e *Engine) awaitSync(latency time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	t := &e.syncs
	start := time.Now()
	for isDone := false; !isDone; latency = diskPollInterval {
		e.mu.Unlock()
		time.Sleep(latency)
		e.mu.Lock()
		t.latency = max(t.latency, time.Since(start))
		isDone = e.dead || t.extraDelay == nil || time.Since(start) >= t.extraDelay()
	}
	t.latency = time.Since(start)
}

// setSyncDelay sets the source of the minimum duration that slow faults impose on each fsync.
func (e *Engine) setSyncDelay(delay func() time.Duration) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.syncs.extraDelay = delay
}

// DiskLatency implements store.DiskMeter.
func (e *Engine) DiskLatency() time.Duration {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.syncs.latency
}

// MeasureDisk implements store.DiskMeter.
// It causes an fsync on an idle disk, so that DiskLatency stays current.
func (e *Engine) MeasureDisk() {
	e.mu.Lock()
	isIdle := len(e.journal) == 0
	e.mu.Unlock()
	if isIdle {
		_ = e.RaiseMinBallot(0, 0) // Changes nothing, and fails only after a crash
	}
}
