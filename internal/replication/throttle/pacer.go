package throttle

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/datapath/admission"
	"unkai/internal/telemetry/latency"
	"unkai/internal/telemetry/stat"
)

// Pacer limits the rate of background copies according to client latency. Set the exported fields, then call Run.
// Without Run there is no limit. A rateController computes the next rate from each sample.
type Pacer struct {
	// AdaptiveLimiter limits ordinary copies, whose goal is to at most double client latency.
	AdaptiveLimiter
	// Rebuild limits repair and the migrations that restore a missing replica. They may delay clients by a
	// fraction of RequestTimeout.
	Rebuild        AdaptiveLimiter
	RequestTimeout time.Duration
	// Gate, if not nil, lowers both limits during an overload. The latency of admitted work hides that.
	Gate *admission.Gate
	// Migrating reports whether any bucket in the cluster is migrating.
	Migrating func() bool
	// PollReceivers returns the highest ratios that the receivers of this node's buckets report.
	// It may be nil.
	PollReceivers func(ctx context.Context) Ratios
	// Latencies times the client batches that this node runs. GatewayReads times its replica's
	// service of the reads that gateways run. The Pacer only reads them.
	Latencies, GatewayReads *latency.Recorder

	sawClientRead atomic.Bool               // since the last sample
	lastClientAt  atomic.Pointer[time.Time] // nil until there is a client
}

const (
	// A sample lasts maxInterval. During a copy it ends once it has enough batches for a p99.
	minP99Batches = 200
	minInterval   = 100 * time.Millisecond
	maxInterval   = time.Second
	// receiverPollInterval is the minimum time between two calls of PollReceivers.
	// It is well below receiverReportTTL, so that a report is renewed before it expires.
	receiverPollInterval = 500 * time.Millisecond
	_                    = uint64(receiverReportTTL - 3*receiverPollInterval)
	// backgroundRate is the bytes per second that count as normal load, such as short key listings.
	backgroundRate = 2 * slowRate
	// A rebuild adds RequestTimeout/rebuildSlackDivisor to the latency baseline, up to
	// maxRebuildSlack. It therefore slows down long before clients time out.
	rebuildSlackDivisor = 20
	maxRebuildSlack     = 100 * time.Millisecond
	// idleAfter is how long a node must have no clients before it reports that. If no node has
	// clients, all buckets of a job start migrating together, which cannot be undone. Bursty
	// clients often pause for a second or two.
	idleAfter = 10 * time.Second
)

// Ratios are a receiver's latency ratios, by which its senders pace ordinary copies and rebuilds.
// They are 0 if it has no clients.
type Ratios struct{ Ordinary, Rebuild float64 }

// State describes the current rate limit and its cause.
type State struct {
	RateLimit    int64   // bytes per second; 0 if unlimited or idle
	Throughput   int64   // bytes per second actually copied
	LatencyRatio float64 // client p99 latency relative to before the copy
	SlowReceiver bool    // a receiver recently responded slowly or rejected a message
	Rebuilding   bool    // RateLimit is the limit for restoring missing replicas
}

// CopiedBytes returns the number of bytes copied since startup, as of the last sample.
func (p *Pacer) CopiedBytes() int64 {
	return int64(p.state().copiedBytes + p.Rebuild.state().copiedBytes)
}

// State returns the current state. It describes the limit of the class that copies more.
func (p *Pacer) State() State {
	ordinary, rebuild := p.state(), p.Rebuild.state()
	s := State{Throughput: int64(ordinary.throughput + rebuild.throughput)}
	busier := &ordinary
	if rebuild.throughput > ordinary.throughput {
		busier = &rebuild
	}
	if busier.isActive() {
		s.RateLimit = int64(busier.rate)
		s.LatencyRatio = ordinary.latencyRatio // the ratio of rebuilds is lower, because its baseline includes slack
		s.SlowReceiver = busier.slowReceiver
		s.Rebuilding = busier == &rebuild
	}
	return s
}

// ReportStats declares the statistics of background copying.
func (p *Pacer) ReportStats(out *stat.Set) {
	s := p.State()
	out.Add(p.CopiedBytes()).Metric("copy_bytes_total", "Bytes that this node copied to other nodes in the background.")
	out.Add(s.Throughput).Metric("copy_bytes_per_second",
		"Rate in bytes per second at which this node copied data to other nodes in the last second. Prefer the rate of unkai_copy_bytes_total.")
	out.Add(s.RateLimit).Metric("copy_limit_bytes_per_second",
		"Limit in bytes per second that this node puts on background copying to protect client latency, or 0 if there is none.")
	out.Add(s.LatencyRatio).Metric("copy_strain",
		"Client p99 latency during background copying, relative to before it started. 0 if there is no copying or no client load.")
}

// ReportedRatios returns the latency ratios of this node's clients, by which its senders pace
// themselves.
func (p *Pacer) ReportedRatios() Ratios {
	return Ratios{p.state().reportedRatio, p.Rebuild.state().reportedRatio}
}

// HasClients reports whether this node had clients within idleAfter, whether or not a copy was
// running.
func (p *Pacer) HasClients() bool {
	at := p.lastClientAt.Load()
	return at != nil && time.Since(*at) < idleAfter
}

// RecordClientRead records a read that a gateway sent to this node's replica.
func (p *Pacer) RecordClientRead() {
	if !p.sawClientRead.Load() { // avoid contention on the cache line
		p.sawClientRead.Store(true)
	}
}

// Run samples client latency and adjusts the rate limits until the context ends.
func (p *Pacer) Run(ctx context.Context) {
	p.Rebuild.mu.Lock()
	p.Rebuild.controller.slack = min(p.RequestTimeout/rebuildSlackDivisor, maxRebuildSlack)
	p.Rebuild.mu.Unlock()
	var previous [latencyKinds]latency.Distribution
	var receivers Ratios
	sampleStart, lastPoll := time.Now(), time.Now()
	for interval := maxInterval; ; {
		if wait.Sleep(ctx, interval) != nil {
			return
		}
		now := time.Now()
		totals := [latencyKinds]latency.Distribution{
			latency.Reads:  p.Latencies.Snapshot(latency.Reads),
			latency.Writes: p.Latencies.Snapshot(latency.Writes),
			gatewayReads:   p.GatewayReads.Snapshot(latency.Reads),
		}
		s := sample{duration: now.Sub(sampleStart), hasInFlight: p.Latencies.InFlight()+p.GatewayReads.InFlight() > 0}
		for k := range latencyKinds {
			s.batches[k] = totals[k].Since(&previous[k])
		}
		if s.batchCount() < minP99Batches && s.duration < maxInterval {
			continue
		}
		sampleStart, previous = now, totals
		s.migrating = p.Migrating()
		s.isOverloaded = p.Gate.IsOverloaded()
		throughput := p.applySample(&s, receivers)
		receivers = Ratios{}
		interval = minInterval
		if s.migrating && p.PollReceivers != nil && now.Sub(lastPoll) >= receiverPollInterval {
			lastPoll = now
			receivers = p.PollReceivers(ctx) // the call's time and result belong to the next sample
		}
		isIdle := s.batchCount() == 0 && throughput == 0
		if !s.copying || isIdle {
			interval = maxInterval // an idle node should rarely wake up
		}
	}
}

// applySample completes a sample and passes it to both limiters. It returns their total throughput
// during the sample.
func (p *Pacer) applySample(s *sample, receivers Ratios) float64 {
	ordinary, ordinaryAverage := p.measureThroughput(s.duration)
	rebuild, rebuildAverage := p.Rebuild.measureThroughput(s.duration)
	s.copying = s.migrating || ordinaryAverage+rebuildAverage > backgroundRate
	// Both classes use the same links and disks, so a slow receiver slows both.
	slowRebuild := p.Rebuild.sawSlowReceiver.Swap(false)
	s.slowReceiver = p.sawSlowReceiver.Swap(false) || slowRebuild

	s.throughput, s.receiverRatio = rebuild, receivers.Rebuild
	p.Rebuild.adjustRate(s)
	s.throughput, s.receiverRatio = ordinary, receivers.Ordinary
	hasClients := p.adjustRate(s)
	sawClientRead := p.sawClientRead.Swap(false)
	if hasClients || sawClientRead {
		p.lastClientAt.Store(new(time.Now()))
	}
	return ordinary + rebuild
}
