package script

import "unkai/internal/base/account"

// This file charges the memory of executions to the process's account.
//
// An execution must not wait for the account, because the clients that fill it may be waiting for that execution. It
// also must not fail because of other requests. An execution therefore takes its memory in one of three ways:
//
//   - Up to smallMemory, it takes the memory at once, even if the account is full.
//   - Beyond that, it takes memory that leaves half of the account free.
//   - Otherwise it waits until it is the only execution that may overdraw the account. That execution never waits
//     again, and its instructions are limited, so there is no deadlock.
//
// Scripts thus use at most half of the account, plus maxExecutions times smallMemory, plus maxMemory.

const (
	maxExecutions = 64 // Concurrent executions and compilations of an engine
	smallMemory   = 256 << 10
	// minReservation is the smallest step in which an execution charges the account. A typical script, such as a lock
	// or a rate limiter, needs only one step.
	minReservation = 8 << 10
)

// budget bounds how far the executions of an engine can overdraw the account. Both fields are semaphores.
type budget struct {
	executions chan struct{}
	overdraft  chan struct{}
}

func newBudget() *budget {
	return &budget{
		executions: make(chan struct{}, maxExecutions),
		overdraft:  make(chan struct{}, 1),
	}
}

// admit waits until fewer than maxExecutions are running. The caller must release the meter.
func (b *budget) admit(memory *account.Consumer) meter {
	b.executions <- struct{}{}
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
	<-m.budget.executions
}
