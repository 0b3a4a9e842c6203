// Package failures detects that a process keeps failing its clients' requests, whatever the cause. A request
// that succeeds does not touch a [Meter].
//
// A Meter groups failures into slots of up to a second. A series is a sequence of slots whose failures have lasted for
// several seconds and have not ended. Only a series is reported.
package failures

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// Window is how long a failure counts.
	Window = 15 * time.Second
	// A client that sends one request a minute would never have enough failures within Window. An older failure
	// therefore still counts if no request has succeeded since, and the failures are at most maxPause apart.
	maxPause = 90 * time.Second
	// Failures are lasting if they fall into minSlots slots that span minSpan. The errors of a failover end
	// sooner, because requests time out after two seconds by default.
	slotLength = time.Second
	minSlots   = 3
	minSpan    = 3 * time.Second
	// minQuiet is the shortest time without a failure that ends a series.
	minQuiet = 4 * time.Second
	// maxCauses limits the distinct errors of one slot. Further ones count only as failures.
	maxCauses = 16
	// maxCauseLen limits the text of an error, because reports carry it to other nodes.
	maxCauseLen = 160
)

// Window must hold minSlots failures that are five seconds apart.
const _ = uint64(Window - minSlots*5*time.Second)

// Meter counts the recent failures of one class of requests. The zero value is ready for concurrent use.
type Meter struct {
	mu    sync.Mutex
	slots []slot       // Oldest first; only those with a failure
	total func() int64 // The argument of the last Record
}

// slot holds the failures of up to slotLength, starting with one failure.
type slot struct {
	first, last time.Time
	failed      int64
	totalBefore int64 // The requests before the first failure
	causes      map[string]int64
}

// Record counts one failure. total returns the number of requests so far, including this one. Record calls it at
// most once per second. The meter keeps it, and holds its lock during each call.
func (m *Meter) Record(err error, total func() int64) {
	cause := HideQuoted(err.Error())
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	if n := len(m.slots); n == 0 || now.Sub(m.slots[n-1].first) >= slotLength {
		m.total = total
		m.dropOldSlots(now)
		m.slots = append(m.slots, slot{first: now, totalBefore: total() - 1, causes: map[string]int64{}})
	}
	s := &m.slots[len(m.slots)-1]
	s.last = now
	s.failed++
	if len(s.causes) < maxCauses || s.causes[cause] > 0 {
		s.causes[cause]++
	}
}

// dropOldSlots removes the slots that are older than Window, before a new one is added. Unless maxPause has passed, it
// keeps at least minSlots-1 slots, so that the new one can complete a series of infrequent failures.
func (m *Meter) dropOldSlots(now time.Time) {
	if n := len(m.slots); n > 0 && now.Sub(m.slots[n-1].last) > maxPause {
		m.slots = nil
	}
	for len(m.slots) >= minSlots && now.Sub(m.slots[0].first) > Window {
		m.slots = slices.Delete(m.slots, 0, 1)
	}
}

// hasSuccessSince reports whether a request has succeeded since the first of slots, which end with the latest one.
func (m *Meter) hasSuccessSince(slots []slot) bool {
	requests := m.total() - slots[0].totalBefore
	for _, s := range slots {
		requests -= s.failed
	}
	return requests > 0
}

// IsFailing reports whether the failures are lasting, and have not ended.
func (m *Meter) IsFailing() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.findSeries(time.Now()) != nil
}

// IsIdle reports whether no recorded failure can still become part of a series.
func (m *Meter) IsIdle() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return len(m.slots) == 0 || time.Since(m.slots[len(m.slots)-1].last) > maxPause
}

// findSeries returns the slots that count, or nil unless their failures are lasting and have not ended.
// m.mu must be held.
func (m *Meter) findSeries(now time.Time) []slot {
	for slots := m.slots; len(slots) >= minSlots && !hasEnded(slots, now); slots = slots[1:] {
		if now.Sub(slots[0].first) > Window && m.hasSuccessSince(slots) {
			continue
		}
		if slots[len(slots)-1].last.Sub(slots[0].first) < minSpan {
			return nil
		}
		return slots
	}
	return nil
}

// hasEnded reports whether there has been no failure for twice the longest pause between the slots, and for at least
// minQuiet.
func hasEnded(slots []slot, now time.Time) bool {
	quiet := minQuiet
	for i := 1; i < len(slots); i++ {
		quiet = max(quiet, 2*slots[i].first.Sub(slots[i-1].last))
	}
	return now.Sub(slots[len(slots)-1].last) >= quiet
}

// Summary describes the requests since the first recent failure.
type Summary struct {
	Failed, Total int64
	Period        time.Duration
	Cause         string // The most frequent error, without quoted text
}

// Summarize returns nil unless IsFailing is true. total is as for Record.
func (m *Meter) Summarize(total func() int64) *Summary {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	slots := m.findSeries(now)
	if slots == nil {
		return nil
	}
	out := &Summary{Period: now.Sub(slots[0].first).Round(time.Second)}
	causes := map[string]int64{}
	for _, s := range slots {
		out.Failed += s.failed
		for cause, n := range s.causes {
			causes[cause] += n
		}
	}
	out.Total = max(total()-slots[0].totalBefore, out.Failed) // A batch is counted before its failures are
	cause := slices.MaxFunc(slices.Sorted(maps.Keys(causes)), func(a, b string) int {
		return cmp.Compare(causes[a], causes[b])
	})
	out.Cause = strings.ToValidUTF8(cause[:min(len(cause), maxCauseLen)], "")
	return out
}

// quotedText also matches a quotation that was cut off.
var quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*(?:"|\\?$)`)

// HideQuoted removes the quoted parts of an error's text. Errors quote keys, and users who may not read keys can
// read the status.
func HideQuoted(text string) string {
	if !strings.Contains(text, `"`) {
		return text
	}
	return quotedText.ReplaceAllLiteralString(text, `"…"`)
}
