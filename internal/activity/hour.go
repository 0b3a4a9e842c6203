package activity

import "sync"

// History has samples of the last hour. The zero value is ready, and safe for concurrent use.
type History struct {
	mu      sync.Mutex
	samples []Sample // a ring, once it is full
	next    int
	ended   int64
}

const (
	// SampleSeconds is how much time is in a sample.
	SampleSeconds = 10
	maxSamples    = 3600 / SampleSeconds
)

// Sample is what was counted in some seconds: reads, writes and failures of this node's clients, and
// in how many microseconds 99 of 100 reads and writes were done that it coordinated; 0: there were none.
type Sample [5]int64

// Samples are those of an hour, the last of which ended then, in milliseconds since 1970.
type Samples struct {
	EndedAt int64    `json:"ended"`
	Samples []Sample `json:"samples"`
}

// Add adds a sample that has just ended.
func (h *History) Add(s Sample, ended int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.ended = ended
	if len(h.samples) < maxSamples {
		h.samples = append(h.samples, s)
		return
	}
	h.samples[h.next] = s
	h.next = (h.next + 1) % maxSamples
}

// All are the samples of the last hour, the oldest first.
func (h *History) All() Samples {
	h.mu.Lock()
	defer h.mu.Unlock()
	return Samples{h.ended, append(append([]Sample{}, h.samples[h.next:]...), h.samples[:h.next]...)}
}
