package throttle

import (
	"testing"
	"time"

	"unkai/internal/telemetry/latency"
)

const mib = 1 << 20

// writesAt returns n write batches with the given latency.
func writesAt(d time.Duration, n int) (batches [latencyKinds]latency.Distribution) {
	batches[latency.Writes][latency.Slot(d)] = uint32(n)
	return batches
}

// Each row changes one sample of a copy that uses its whole rate of 32 MiB/s, while its receiver reports an
// unchanged latency.
func TestRateAfterOneSample(t *testing.T) {
	type change = func(*rateController, *sample)
	slowAgo := func(d time.Duration) change {
		return func(c *rateController, s *sample) { c.slowRemaining = slowRateDuration - d + s.duration }
	}
	ratio := func(r float64) change { return func(_ *rateController, s *sample) { s.receiverRatio = r } }
	uses := func(rate float64) change { return func(_ *rateController, s *sample) { s.throughput = rate } }
	limit := func(rate float64) change { return func(c *rateController, _ *sample) { c.rate = rate } }
	clients := func(n int) change {
		return func(_ *rateController, s *sample) { s.batches = writesAt(time.Millisecond, n) }
	}
	reportedAgo := func(d time.Duration) change {
		return func(c *rateController, s *sample) {
			c.receiverRatio, c.receiverRatioAge, s.receiverRatio = 1, d-s.duration, 0
		}
	}
	slow := func(_ *rateController, s *sample) { s.slowReceiver = true }
	overloaded := func(_ *rateController, s *sample) { s.isOverloaded = true }
	inFlight := func(_ *rateController, s *sample) { s.hasInFlight = true }
	hadClients := func(c *rateController, _ *sample) { c.hasClients = true }
	for name, tc := range map[string]struct {
		changes []change
		want    float64
	}{
		"slow start":               {nil, 48 * mib},
		"additive increase":        {[]change{func(c *rateController, _ *sample) { c.step = mib }}, 33 * mib},
		"half of the rate used":    {[]change{uses(16 * mib)}, 48 * mib},
		"less than half used":      {[]change{uses(15 * mib)}, 32 * mib},
		"too slow for an increase": {[]change{ratio(increaseBelow)}, 32 * mib},
		"too fast for a decrease":  {[]change{ratio(decreaseAbove)}, 32 * mib},
		"high latency":             {[]change{ratio(10)}, 16 * mib},
		"high latency, idle copy":  {[]change{ratio(10), uses(0)}, 32 * mib},
		"overload":                 {[]change{overloaded}, 16 * mib},
		"overload, idle copy":      {[]change{overloaded, uses(0)}, 32 * mib},
		"copy has ended": {
			[]change{func(_ *rateController, s *sample) { s.copying = false }}, startRate,
		},
		"first report":                  {[]change{limit(0)}, startRate},
		"old report":                    {[]change{reportedAgo(receiverReportTTL)}, 32 * mib},
		"expired report":                {[]change{reportedAgo(receiverReportTTL + 1)}, 0},
		"enough local clients":          {[]change{ratio(0), clients(minLoadBatches)}, 32 * mib},
		"too few local clients":         {[]change{ratio(0), clients(minLoadBatches - 1)}, 0},
		"clients are waiting":           {[]change{ratio(0), hadClients, inFlight}, 32 * mib},
		"clients have left":             {[]change{ratio(0), hadClients}, 0},
		"one request in flight":         {[]change{ratio(0), inFlight}, 0},
		"slow receiver":                 {[]change{slow}, 16 * mib},
		"slow receiver, no limit":       {[]change{slow, limit(0)}, 16 * mib},
		"slow receiver, idle copy":      {[]change{slow, uses(0)}, 8 * mib},
		"slow again":                    {[]change{slow, slowAgo(slowResponseTime)}, 16 * mib},
		"sent before the decrease":      {[]change{slow, slowAgo(slowResponseTime - 1)}, 32 * mib},
		"recently slow":                 {[]change{slowAgo(receiverReportTTL - 1)}, 32 * mib},
		"recently slow, no clients":     {[]change{slowAgo(receiverReportTTL - 1), ratio(0)}, 32 * mib},
		"no longer slow":                {[]change{slowAgo(receiverReportTTL)}, 48 * mib},
		"minimum":                       {[]change{ratio(10), limit(minRate)}, minRate},
		"minimum after a slow receiver": {[]change{ratio(10), limit(slowRate), slowAgo(time.Minute)}, slowRate},
	} {
		c := rateController{rate: 32 * mib}
		s := sample{duration: minInterval, copying: true, throughput: 32 * mib, receiverRatio: 1}
		for _, apply := range tc.changes {
			apply(&c, &s)
		}
		if c.adjustRate(&s); c.rate != tc.want {
			t.Errorf("%s: got %v MiB/s, want %v", name, c.rate/mib, tc.want/mib)
		}
	}
}

// A node with clients but no measurement makes its senders keep their rate. A node without clients lifts their limit.
func TestReportedRatioWithoutMeasurement(t *testing.T) {
	for hasClients, want := range map[bool]float64{false: 0, true: increaseBelow} {
		c := rateController{hasClients: hasClients}
		if got := c.reportedRatio(); got != want {
			t.Errorf("clients %t: got ratio %v, want %v", hasClients, got, want)
		}
	}
}

// trackerWithBaseline returns a tracker that has seen n samples without a copy.
func trackerWithBaseline(n int) *latencyTracker {
	tracker := new(latencyTracker)
	for range n {
		s := sample{duration: time.Second, batches: writesAt(minScanBaseline*2, minLoadBatches)}
		tracker.addSample(&s, latency.Writes, 0, 0)
	}
	return tracker
}

// Only latency that a copy cannot have caused joins a complete baseline.
func TestSamplesThatJoinBaseline(t *testing.T) {
	for name, tc := range map[string]struct {
		samples, batches         int
		copying, migrating       bool
		rate                     float64
		duration                 time.Duration
		wantAdded, wantMeasuring bool
	}{
		"no copy":               {minSamples, 20, false, false, 0, time.Second, true, false},
		"too few batches":       {minSamples, 19, false, false, 0, decayWindow, false, false},
		"copy":                  {minSamples, 20, true, false, startRate, time.Minute, false, true},
		"copy, too few batches": {minSamples, 19, true, false, startRate, decayWindow, false, false},
		"incomplete baseline":   {minSamples - 1, 20, true, true, startRate, time.Second, true, false},
		"unlimited copy":        {minSamples - 1, 20, true, true, 0, time.Second, false, false},
		"scan at minRate":       {minSamples, 20, true, false, minRate, baselineRefreshInterval, true, true},
		"recent refresh":        {minSamples, 20, true, false, minRate, baselineRefreshInterval - 1, false, true},
		"job at minRate":        {minSamples, 20, true, true, minRate, time.Minute, false, true},
	} {
		tracker := trackerWithBaseline(tc.samples)
		s := sample{duration: tc.duration, copying: tc.copying, migrating: tc.migrating}
		s.batches = writesAt(time.Second, tc.batches)
		ratio := tracker.addSample(&s, latency.Writes, tc.rate, 0)
		if added := len(tracker.baseline) > tc.samples; added != tc.wantAdded || (ratio > 0) != tc.wantMeasuring {
			t.Errorf("%s: got ratio %v and baseline %v", name, ratio, tracker.baseline)
		}
	}
}

// A ratio stays in effect while clients may still suffer from the copy.
func TestRatioEndsWhenClientsLeave(t *testing.T) {
	for name, tc := range map[string]struct {
		next      sample
		wantRatio bool
	}{
		"no requests":       {sample{duration: maxInterval}, false},
		"short pause":       {sample{duration: maxInterval - 1}, true},
		"stalled requests":  {sample{duration: decayWindow - 1, hasInFlight: true}, true},
		"few requests":      {sample{duration: maxInterval, batches: writesAt(time.Second, 1)}, true},
		"long without data": {sample{duration: decayWindow, hasInFlight: true}, false},
	} {
		tracker := trackerWithBaseline(minSamples)
		slow := sample{duration: time.Second, copying: true, batches: writesAt(time.Second, minLoadBatches)}
		tracker.addSample(&slow, latency.Writes, startRate, 0)
		tc.next.copying = true
		tracker.addSample(&tc.next, latency.Writes, startRate, 0)
		if (tracker.ratio > 0) != tc.wantRatio {
			t.Errorf("%s: got ratio %v", name, tracker.ratio)
		}
	}
}
