package testenv

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"time"
)

// minStall is how late a probe must be for the delay to count as a stall.
const minStall = 50 * time.Millisecond

// Stalls records when the machine was too busy to run this process or to sync a file. Tests in
// real time use it to tell a stalled machine from a stalled cluster.
type Stalls struct{ probes []*probe }

// WatchStalls starts a CPU probe and a disk probe. Both run until the process exits.
func WatchStalls() (*Stalls, error) {
	f, err := os.CreateTemp("", "unkai-stalls-")
	if err == nil {
		err = os.Remove(f.Name()) // the open file remains usable
	}
	if err != nil {
		return nil, fmt.Errorf("create a file for the disk probe: %w", err)
	}
	cpu, disk := &probe{interval: 20 * time.Millisecond}, &probe{interval: 200 * time.Millisecond}
	go cpu.run(func() {})
	go disk.run(func() {
		// Only the duration matters, and a failure takes no time.
		_, _ = f.WriteAt([]byte{1}, 0)
		_ = f.Sync()
	})
	return &Stalls{[]*probe{cpu, disk}}, nil
}

// Between returns the total stall time in an interval. Overlapping stalls count once.
func (s *Stalls) Between(from, until time.Time) (total time.Duration) {
	var all []span
	for _, p := range s.probes {
		all = append(all, p.stallsUntil(until)...)
	}
	slices.SortFunc(all, func(a, b span) int { return a.from.Compare(b.from) })
	for _, s := range all {
		if s.from.Before(from) {
			s.from = from
		}
		if s.until.After(until) {
			s.until = until
		}
		if s.until.After(s.from) {
			total += s.until.Sub(s.from)
			from = s.until
		}
	}
	return total
}

type span struct{ from, until time.Time }

// probe wakes at a fixed interval and records each time that it was late.
type probe struct {
	interval time.Duration

	mu     sync.Mutex
	last   time.Time // zero before the first tick
	stalls []span
}

func (p *probe) run(work func()) {
	for {
		p.recordTick(time.Now())
		time.Sleep(p.interval)
		work()
	}
}

func (p *probe) recordTick(now time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stalls = append(p.stalls, p.currentStall(now)...)
	p.last = now
}

func (p *probe) currentStall(now time.Time) []span {
	if due := p.last.Add(p.interval); !p.last.IsZero() && now.Sub(due) > minStall {
		return []span{{due, now}}
	}
	return nil
}

func (p *probe) stallsUntil(now time.Time) []span {
	p.mu.Lock()
	defer p.mu.Unlock()
	return append(slices.Clone(p.stalls), p.currentStall(now)...)
}
