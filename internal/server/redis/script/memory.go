package script

import "unkai/internal/base/account"

// This file charges the memory of runs to the process's account.
//
// A run must not wait for the account, because the clients that fill it may be waiting for that run. It also must
// not fail because of other requests. A run therefore takes its memory in one of three ways:
//
//   - Up to smallMemory, it takes the memory at once, even if the account is full.
//   - Beyond that, it takes memory that leaves half of the account free.
//   - Otherwise it waits until it is the only run that may overdraw the account. That run never waits again, and
//     its instructions are limited, so there is no deadlock.
//
// Scripts thus use at most half of the account, plus maxRuns times smallMemory, plus maxMemory.

const (
	maxRuns     = 64 // Concurrent runs and compilations of an engine
	smallMemory = 256 << 10
	// minReservation is the smallest step in which a run charges the account. One covers a lock or a rate limiter.
	minReservation = 8 << 10
)

// budget bounds how far the runs of an engine can overdraw the account. Both fields are semaphores.
type budget struct {
	runs      chan struct{}
	overdraft chan struct{}
}

func newBudget() *budget {
	return &budget{
		runs:      make(chan struct{}, maxRuns),
		overdraft: make(chan struct{}, 1),
	}
}

// admit waits until fewer than maxRuns are running. The caller must release the meter.
func (b *budget) admit(memory *account.Consumer) meter {
	b.runs <- struct{}{}
	return meter{budget: b, memory: memory}
}

// reserve extends the reservation, so that it covers further bytes.
func (m *meter) reserve(bytes int) {
	if bytes > maxMemory-m.allocated {
		panic(errMemory)
	}
	need := m.allocated + bytes
	isSmall := need <= smallMemory
	limit := maxMemory
	if isSmall {
		limit = smallMemory
	}
	more := min(need+max(need/4, minReservation), limit) - m.reserved
	switch {
	case isSmall, m.mayOverdraw:
		m.memory.Add(more)
	case !m.memory.TakeSpare(more):
		m.budget.overdraft <- struct{}{}
		m.mayOverdraw = true
		m.memory.Add(more)
	}
	m.reserved += more
}

func (m *meter) release() {
	m.memory.Add(-m.reserved)
	if m.mayOverdraw {
		<-m.budget.overdraft
	}
	<-m.budget.runs
}
