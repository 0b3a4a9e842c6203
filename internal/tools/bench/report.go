package bench

import (
	"math"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// Report is the result of a run. Scripts depend on its JSON keys.
type Report struct {
	Endpoints    []string `json:"endpoints"`
	Loop         string   `json:"loop"`         // "closed" or "open"
	LatencyFrom  string   `json:"latency_from"` // When the latency of a request starts
	Connections  int      `json:"connections"`
	Pipeline     int      `json:"pipeline"`
	Protocol     string   `json:"protocol"`
	Keys         int      `json:"keys"`
	Distribution string   `json:"distribution"`
	ReadPercent  float64  `json:"reads_percent"`
	MinValueLen  int      `json:"value_size_min"`
	MaxValueLen  int      `json:"value_size_max"`
	Rate         float64  `json:"rate,omitempty"` // Requested rate
	Seed         uint64   `json:"seed"`
	Verified     bool     `json:"verified"`
	Interrupted  bool     `json:"interrupted"`

	Seconds    float64 `json:"seconds"` // From the end of the warm-up until the last request succeeded or failed
	Operations int64   `json:"operations"`
	Throughput float64 `json:"operations_per_second"`
	Gets       int64   `json:"gets"`
	Sets       int64   `json:"sets"`
	Misses     int64   `json:"misses"`
	// WrongValues counts values that do not belong to their key. Operations includes neither these
	// nor Errors.
	WrongValues     int64            `json:"wrong_values"`
	Errors          int64            `json:"errors"`
	ErrorsByText    map[string]int64 `json:"errors_by_text"`
	ConnectionsLost int64            `json:"connections_lost"`
	Unsent          int64            `json:"unsent"`   // Open-loop requests that were due but never sent
	Responses       int64            `json:"answered"` // replies of all kinds, warm-up included
	ClientCPUMicros float64          `json:"client_cpu_us_per_operation"`

	// Latency has the keys "all", "get" and "set". A key without samples is omitted.
	// Only successful requests are sampled.
	Latency map[string]Latency `json:"latency_us"`
}

// Latency describes a distribution, in microseconds.
type Latency struct {
	Count int64   `json:"count"`
	Min   float64 `json:"min"`
	Mean  float64 `json:"mean"`
	P50   float64 `json:"p50"`
	P90   float64 `json:"p90"`
	P95   float64 `json:"p95"`
	P99   float64 `json:"p99"`
	P999  float64 `json:"p99_9"`
	P9999 float64 `json:"p99_99"`
	Max   float64 `json:"max"`
}

// Failed reports whether the run measured nothing, or had errors, wrong values or unsent requests.
// A miss is not a failure.
func (r *Report) Failed() bool {
	return r.Operations == 0 || r.Errors > 0 || r.WrongValues > 0 || r.Unsent > 0
}

// buildReport merges the workers' statistics. cpuTime is the load generator's own CPU time.
// It includes the warm-up.
func (r *runner) buildReport(sched *schedule, cpuTime time.Duration) *Report {
	l := r.workload
	out := &Report{
		Endpoints:    l.Endpoints,
		Loop:         "closed",
		LatencyFrom:  "sending",
		Connections:  l.Connections,
		Pipeline:     l.Pipeline,
		Protocol:     l.Protocol,
		Keys:         l.Keys,
		Distribution: l.Distribution,
		ReadPercent:  l.ReadPercent,
		MinValueLen:  l.MinValueLen,
		MaxValueLen:  l.MaxValueLen,
		Rate:         l.Rate,
		Seed:         l.Seed,
		Verified:     l.Verify,
		Interrupted:  sched.interruptedAt.Load() != 0,
		ErrorsByText: map[string]int64{},
		Latency:      map[string]Latency{},
	}
	until := int64(math.MaxInt64)
	if out.Interrupted {
		until = sched.interruptedAt.Load()
	}
	if sched.isOpenLoop() {
		out.Loop, out.LatencyFrom = "open", "the moment a request was due"
	}
	all, lastFinishedAt := newHistogram(), sched.measureFrom
	var byKind [numOpKinds]*hdrhistogram.Histogram
	for k := range byKind {
		byKind[k] = newHistogram()
	}
	for _, w := range r.workers {
		t := w.stats
		for k := range byKind {
			// Merge drops nothing, because all histograms have the same range.
			byKind[k].Merge(t.latency[k])
			all.Merge(t.latency[k])
		}
		out.Operations += t.done
		out.Misses += t.misses
		out.WrongValues += t.wrong
		out.Errors += t.failed
		out.ConnectionsLost += t.connsLost
		out.Responses += t.responses
		lastFinishedAt = max(lastFinishedAt, t.lastFinishedAt)
		for text, n := range t.errors {
			out.ErrorsByText[text] += n
		}
		if sched.isOpenLoop() {
			for _, s := range w.sessions {
				out.Unsent += s.countUnsent(until)
			}
		}
	}
	out.Gets, out.Sets = byKind[opGet].TotalCount(), byKind[opSet].TotalCount()
	out.Seconds = time.Duration(lastFinishedAt - sched.measureFrom).Seconds()
	if out.Seconds > 0 {
		out.Throughput = float64(out.Operations) / out.Seconds
	}
	if out.Responses > 0 {
		out.ClientCPUMicros = toMicros(cpuTime.Nanoseconds()) / float64(out.Responses)
	}
	for k, h := range byKind {
		if h.TotalCount() > 0 {
			out.Latency[opKind(k).String()] = summarizeLatency(h)
		}
	}
	if all.TotalCount() > 0 {
		out.Latency["all"] = summarizeLatency(all)
	}
	return out
}

func summarizeLatency(h *hdrhistogram.Histogram) Latency {
	percentile := func(q float64) float64 { return toMicros(h.ValueAtPercentile(q)) }
	return Latency{
		Count: h.TotalCount(),
		Min:   toMicros(h.Min()),
		Mean:  h.Mean() / 1000,
		P50:   percentile(50),
		P90:   percentile(90),
		P95:   percentile(95),
		P99:   percentile(99),
		P999:  percentile(99.9),
		P9999: percentile(99.99),
		Max:   toMicros(h.Max()),
	}
}

func toMicros(nanos int64) float64 { return float64(nanos) / 1000 }
