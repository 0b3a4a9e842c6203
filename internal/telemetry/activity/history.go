package activity

import "sync"

// History keeps the samples of the last hour. The zero value is ready to use, and it is safe for
// concurrent use.
type History struct {
	mu      sync.Mutex // Guards the fields below
	samples []Sample   // Oldest first
	endedAt int64      // Of the newest sample, in Unix milliseconds
}

const (
	// SampleSeconds is the length of a sample's interval.
	SampleSeconds = 10
	maxSamples    = 3600 / SampleSeconds
)

// Sample holds the figures of one interval: the reads, writes and failures of this node's clients,
// then the p99 latencies of the reads and writes (see api.NodeHistory). Latencies are in
// microseconds, or 0 if there were no operations.
type Sample [5]int64

// Samples holds up to an hour of samples. The last one ended at EndedAt, in Unix milliseconds.
type Samples struct {
	EndedAt int64    `json:"ended"`
	Samples []Sample `json:"samples"`
}

// Add appends a sample that ended at endedAt, in Unix milliseconds.
func (h *History) Add(s Sample, endedAt int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.endedAt = endedAt
	h.samples = append(h.samples, s)
	h.samples = h.samples[max(0, len(h.samples)-maxSamples):]
}

// All returns the samples of the last hour, oldest first.
func (h *History) All() Samples {
	h.mu.Lock()
	defer h.mu.Unlock()
	return Samples{h.endedAt, append([]Sample{}, h.samples...)}
}
