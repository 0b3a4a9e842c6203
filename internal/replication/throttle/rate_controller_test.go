package throttle

import (
	"cmp"
	"math/rand/v2"
	"testing"
	"time"

	"unkai/internal/telemetry/latency"
)

// maxRatio is the factor by which the p99 latency may grow.
const maxRatio = 2

// simulation models clients that compete with a copy, in virtual time.
type simulation struct {
	controller  rateController
	sample      sample  // in progress
	sampleBytes float64 // copied during the sample
	rand        *rand.Rand
	clients     int           // write batches per second
	reads       int           // read batches per second, which take no time
	baseLatency time.Duration // the maximum latency without a copy
	// capacity is the copy rate at which client latency doubles.
	capacity      float64
	maxThroughput float64 // bytes per second
	// noisy delays 0.6% of the batches for unrelated reasons.
	noisy   bool
	listing bool // the copy is a key listing, not a migration
	// link is the bandwidth to the receiver, or 0 if unlimited. queued is the bytes waiting for it,
	// which delay clients too.
	link, queued float64
	now          time.Duration
	// Results.
	copied                    float64
	slowBatches, totalBatches int // counted during a copy
}

// randomLatency returns the latency of one batch, which grows with the copy's throughput.
func (sim *simulation) randomLatency(throughput float64) time.Duration {
	d := sim.baseLatency/2 + time.Duration(sim.rand.Int64N(int64(sim.baseLatency/2)))
	return d + time.Duration(float64(d)*throughput/sim.capacity) + sim.queueDelay()
}

// queueDelay returns the time that the link needs to drain its queue.
func (sim *simulation) queueDelay() time.Duration {
	if sim.link == 0 {
		return 0
	}
	return time.Duration(sim.queued / sim.link * float64(time.Second))
}

// run advances virtual time, with or without a copy.
func (sim *simulation) run(d time.Duration, copying bool) {
	const tick = 50 * time.Millisecond
	for until := sim.now + d; sim.now < until; sim.now += tick {
		s, throughput := &sim.sample, 0.0
		if copying {
			throughput = min(cmp.Or(sim.controller.rate, sim.maxThroughput), sim.maxThroughput)
		}
		if sim.link > 0 { // each bucket has one message in flight
			const maxInFlight = 16 * 256 << 10
			drained := sim.link * tick.Seconds()
			throughput = min(throughput, (maxInFlight-sim.queued+drained)/tick.Seconds())
			sim.queued = max(0, sim.queued+throughput*tick.Seconds()-drained)
			s.slowReceiver = s.slowReceiver || sim.queueDelay() > slowResponseTime
		}
		sim.sampleBytes += throughput * tick.Seconds()
		sim.copied += throughput * tick.Seconds()
		n := sim.clients * int(tick/time.Millisecond) / 1000
		noise := sim.noisy && sim.rand.IntN(5) == 0
		for i := range n {
			took := sim.randomLatency(throughput)
			if noise && i < n*3/100 {
				took *= 5
			}
			s.batches[latency.Writes][latency.Slot(took)]++
			if copying {
				sim.totalBatches++
				if took > maxRatio*sim.baseLatency {
					sim.slowBatches++
				}
			}
		}
		s.batches[latency.Reads][0] += uint32(sim.reads * int(tick/time.Millisecond) / 1000)
		if s.duration += tick; s.duration >= maxInterval || copying && s.batchCount() >= minP99Batches {
			s.copying, s.throughput = copying, sim.sampleBytes/s.duration.Seconds()
			s.migrating = copying && !sim.listing
			sim.controller.adjustRate(s)
			sim.sample, sim.sampleBytes = sample{}, 0
		}
	}
}

func newSimulation(t *testing.T) *simulation {
	t.Helper()
	return &simulation{rand: rand.New(rand.NewPCG(1, 2)), clients: 2000, baseLatency: 4 * time.Millisecond, capacity: 40 << 20, maxThroughput: 400 << 20}
}

// The copy uses much of the spare capacity while the clients' p99 stays within its limit.
func TestCopyUsesSpareCapacity(t *testing.T) {
	for _, capacity := range []float64{4 << 20, 40 << 20, 200 << 20} {
		sim := newSimulation(t)
		sim.capacity = capacity
		sim.run(5*time.Second, false)
		sim.run(10*time.Second, true)
		sim.copied, sim.slowBatches, sim.totalBatches = 0, 0, 0
		sim.run(30*time.Second, true)
		if fraction := float64(sim.slowBatches) / float64(sim.totalBatches); fraction > 0.01 {
			t.Errorf("capacity %v: %.2f %% of batches exceed twice the base latency", capacity, 100*fraction)
		}
		if used := sim.copied / 30 / capacity; used < 0.4 {
			t.Errorf("capacity %v: only %.2f of it is used", capacity, used)
		}
	}
}

func TestCopyStartsSlowly(t *testing.T) {
	sim := newSimulation(t)
	sim.run(5*time.Second, false)
	sim.run(10*time.Second, true)
	if fraction := float64(sim.slowBatches) / float64(sim.totalBatches); fraction > 0.01 {
		t.Errorf("%.2f %% of batches exceed twice the base latency", 100*fraction)
	}
}

// Unrelated delays do not throttle the copy while the p99 stays within its limit.
func TestUnrelatedLatencyDoesNotStallCopy(t *testing.T) {
	sim := newSimulation(t)
	sim.noisy = true
	sim.run(5*time.Second, false)
	sim.run(10*time.Second, true)
	sim.copied, sim.slowBatches, sim.totalBatches = 0, 0, 0
	sim.run(30*time.Second, true)
	if used := sim.copied / 30 / sim.capacity; used < 0.25 {
		t.Errorf("only %.2f of the capacity is used", used)
	}
	if fraction := float64(sim.slowBatches) / float64(sim.totalBatches); fraction > 0.01 {
		t.Errorf("%.2f %% of batches exceed twice the base latency", 100*fraction)
	}
}

func TestNoLimitWithoutClientLoad(t *testing.T) {
	for _, clients := range []int{0, 19} {
		sim := newSimulation(t)
		sim.clients = clients
		sim.run(5*time.Second, false)
		sim.run(10*time.Second, true)
		if sim.copied < 10*sim.maxThroughput*0.999 {
			t.Errorf("%d clients: %v bytes of %v", clients, sim.copied, 10*sim.maxThroughput)
		}
	}
}

// The rate does not rise while something else limits the copy, or a later decrease would have no
// effect.
func TestRateStaysNearThroughput(t *testing.T) {
	sim := newSimulation(t)
	sim.maxThroughput = 10 << 20
	sim.capacity = 100 << 20
	sim.run(5*time.Second, false)
	sim.run(20*time.Second, true)
	if r := sim.controller.rate; r < 10<<20 || r > 32<<20 {
		t.Errorf("got rate %.0f at a throughput of 10 MiB/s", r)
	}
}

// The limit is lifted when the clients leave and applies again when they return.
func TestClientsComeAndGo(t *testing.T) {
	sim := newSimulation(t)
	sim.run(5*time.Second, false)
	sim.run(10*time.Second, true)
	sim.clients = 0
	sim.run(3*time.Second, true)
	if r := sim.controller.rate; r != 0 {
		t.Errorf("without clients the limit is %.0f", r)
	}
	sim.clients = 2000
	sim.run(10*time.Second, true)
	sim.slowBatches, sim.totalBatches = 0, 0
	sim.run(10*time.Second, true)
	if r := sim.controller.rate; r == 0 || sim.slowBatches > sim.totalBatches/100 {
		t.Errorf("with clients again: limit %.0f, %d of %d are slow", r, sim.slowBatches, sim.totalBatches)
	}
}

func TestRateNeverFallsBelowMinimum(t *testing.T) {
	sim := newSimulation(t)
	sim.capacity = 1 << 10
	sim.run(5*time.Second, false)
	sim.run(20*time.Second, true)
	if sim.controller.rate != minRate {
		t.Errorf("the rate is %.0f", sim.controller.rate)
	}
	if sim.copied < 20*minRate*0.999 {
		t.Errorf("%v bytes in 20 s", sim.copied)
	}
}

// A disk or network slower than minRate must not be saturated, because clients would queue behind
// the copy.
func TestSlowLinkIsNotSaturated(t *testing.T) {
	for _, link := range []float64{1 << 19, 3 << 20} {
		sim := newSimulation(t)
		sim.link, sim.capacity = link, link
		sim.run(5*time.Second, false)
		sim.run(20*time.Second, true)
		sim.copied, sim.slowBatches, sim.totalBatches = 0, 0, 0
		sim.run(time.Minute, true)
		if fraction := float64(sim.slowBatches) / float64(sim.totalBatches); fraction > 0.01 {
			t.Errorf("%v bytes per second: %.2f %% of batches exceed twice the base latency", link, 100*fraction)
		}
		if used := sim.copied / 60 / link; used < 0.3 {
			t.Errorf("only %.2f of %v bytes per second are used", used, link)
		}
	}
}

// The baseline follows the load whenever no copy is running, for example while a job is paused.
func TestBaselineFollowsLoad(t *testing.T) {
	sim := newSimulation(t)
	sim.run(5*time.Second, false)
	sim.run(10*time.Second, true)
	for _, base := range []time.Duration{16 * time.Millisecond, 2 * time.Millisecond} {
		sim.baseLatency = base
		sim.run(30*time.Second, false)
		sim.run(10*time.Second, true)
		sim.copied, sim.slowBatches, sim.totalBatches = 0, 0, 0
		sim.run(30*time.Second, true)
		if used := sim.copied / 30 / sim.capacity; used < 0.4 {
			t.Errorf("%v: only %.2f of the capacity is used", base, used)
		}
		if fraction := float64(sim.slowBatches) / float64(sim.totalBatches); fraction > 0.01 {
			t.Errorf("%v: %.2f %% of batches exceed twice the base latency", base, 100*fraction)
		}
	}
}

// Key listings may never pause. A load that grows during them must not keep them at minRate
// forever.
func TestBaselineFollowsLoadAtMinRate(t *testing.T) {
	sim := newSimulation(t)
	sim.baseLatency = minScanBaseline
	sim.run(time.Minute, false)
	sim.baseLatency, sim.listing = 4*sim.baseLatency, true
	sim.run(4*time.Minute, true)
	sim.copied, sim.slowBatches, sim.totalBatches = 0, 0, 0
	sim.run(time.Minute, true)
	if used := sim.copied / 60 / sim.capacity; used < 0.3 || sim.slowBatches > sim.totalBatches/100 {
		t.Errorf("%.2f of the capacity is used, and %d of %d batches exceed twice the base latency", used, sim.slowBatches, sim.totalBatches)
	}
}

// Many fast reads that start together with the copy do not hide its effect on writes.
func TestFastReadsDoNotMaskSlowWrites(t *testing.T) {
	sim := newSimulation(t)
	sim.clients = 200
	sim.run(5*time.Second, false)
	sim.reads = 50_000
	sim.run(time.Minute, true)
	if sim.slowBatches > sim.totalBatches/100 {
		t.Errorf("%d of %d writes exceed twice the base latency", sim.slowBatches, sim.totalBatches)
	}
}

func TestBurstDoesNotRaiseBaseline(t *testing.T) {
	sim := newSimulation(t)
	sim.run(10*time.Second, false)
	sim.baseLatency *= 10
	sim.run(time.Second, false)
	sim.baseLatency /= 10
	sim.run(30*time.Second, true)
	if sim.slowBatches > sim.totalBatches/100 {
		t.Errorf("%d of %d batches exceed twice the base latency", sim.slowBatches, sim.totalBatches)
	}
}

// A node that starts during a job protects its clients and does not stay at minRate.
func TestCopyWithoutBaseline(t *testing.T) {
	sim := newSimulation(t)
	sim.run(30*time.Second, true)
	sim.slowBatches, sim.totalBatches = 0, 0
	sim.run(30*time.Second, true)
	if fraction := float64(sim.slowBatches) / float64(sim.totalBatches); fraction > 0.01 {
		t.Errorf("%.2f %% of batches exceed twice the base latency", 100*fraction)
	}
	if used := sim.controller.rate / sim.capacity; used < 0.3 {
		t.Errorf("only %.2f of the capacity is used", used)
	}
}

// A receiver's latency ratio counts like the local one until its report expires.
func TestReceiverLatencyLimitsRate(t *testing.T) {
	var l rateController
	report := func(ratio float64) {
		l.adjustRate(&sample{duration: receiverPollInterval, copying: true, throughput: l.rate, receiverRatio: ratio})
	}
	for range 20 {
		report(1.1)
	}
	high := l.rate
	if high <= startRate {
		t.Errorf("rate did not rise at a low ratio: %.0f", high)
	}
	report(1.5)
	if l.rate != high {
		t.Errorf("rate changed from %.0f to %.0f", high, l.rate)
	}
	for range 40 {
		report(3)
	}
	if l.rate != minRate || l.latencyRatio() != 3 {
		t.Errorf("rate %.0f, ratio %v", l.rate, l.latencyRatio())
	}
	l.adjustRate(&sample{duration: receiverReportTTL + 1, copying: true})
	if l.rate != 0 {
		t.Errorf("got rate %.0f after the report expired, want 0", l.rate)
	}
}

// A slow receiver lowers the rate even without clients. The limit is lifted when it recovers.
func TestSlowReceiver(t *testing.T) {
	var l rateController
	for range 20 {
		l.adjustRate(&sample{duration: minInterval, copying: true, throughput: 80 << 20})
	}
	l.adjustRate(&sample{duration: minInterval, copying: true, throughput: 80 << 20, slowReceiver: true})
	if r := l.rate; r < 30<<20 || r > 50<<20 || !l.hasSlowReceiver() {
		t.Errorf("after 80 MiB/s: got rate %.0f, slow receiver %v", r, l.hasSlowReceiver())
	}
	for range 400 {
		l.adjustRate(&sample{duration: minInterval, copying: true, throughput: l.rate, slowReceiver: true})
	}
	if l.rate != slowRate {
		t.Errorf("the rate is %.0f", l.rate)
	}
	l.adjustRate(&sample{duration: receiverReportTTL, copying: true})
	if l.rate != 0 {
		t.Errorf("got rate %.0f after the receiver recovered, want 0", l.rate)
	}
}

func TestStalledClientsKeepLimit(t *testing.T) {
	sim := newSimulation(t)
	sim.run(5*time.Second, false)
	sim.run(5*time.Second, true)
	for i := range 60 {
		sim.controller.adjustRate(&sample{duration: time.Second, copying: true, throughput: 20 << 20, hasInFlight: true})
		if sim.controller.rate == 0 {
			t.Fatalf("there is no limit after %d s", i)
		}
	}
}

// A stalled job does not cause client latency, so it resumes at its earlier rate.
func TestStalledJobKeepsRate(t *testing.T) {
	sim := newSimulation(t)
	sim.run(5*time.Second, false)
	sim.run(20*time.Second, true)
	before := sim.controller.rate
	for range 200 {
		s := sample{duration: minInterval, copying: true, migrating: true}
		s.batches[latency.Writes][latency.Slot(5*sim.baseLatency)] = 100
		sim.controller.adjustRate(&s)
	}
	if r := sim.controller.rate; r < before || sim.controller.latencyRatio() < maxRatio {
		t.Errorf("rate went from %.0f to %.0f at a latency ratio of %v", before, r, sim.controller.latencyRatio())
	}
}
