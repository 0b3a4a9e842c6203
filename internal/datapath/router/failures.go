package router

import (
	"errors"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/core/errcode"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/slowness"
	"unkai/internal/store"
)

// This file detects that a process keeps failing its clients' operations. Router.Do records the results,
// and the health reports carry Router.Load to the other nodes. The status then shows the process as failing
// requests.

const (
	// A process is failing while operations have failed in minFailedSlots of the last failureSlots
	// slots. The brief errors of a failover do not count.
	failureSlot    = 500 * time.Millisecond
	failureSlots   = 8
	minFailedSlots = 3
)

// failureHistory records in which recent time slots operations have failed. It is safe for concurrent use.
type failureHistory struct {
	slots [failureSlots]atomic.Int64 // A ring of slot numbers, indexed by the number modulo failureSlots
}

func currentFailureSlot() int64 { return time.Now().UnixNano() / int64(failureSlot) }

// recordResults ignores overload, a full store, and the limits of namespaces and groups, which the status
// reports separately.
func (h *failureHistory) recordResults(results []unkai.Result) {
	for i := range results {
		if err := results[i].Err; err != nil && !isLimit(err) && !isOverload(err) {
			slot := currentFailureSlot()
			h.slots[slot%failureSlots].Store(slot)
			return
		}
	}
}

func isLimit(err error) bool {
	return errors.Is(err, store.ErrFull) || errors.Is(err, hashtag.ErrTooLarge)
}

func isOverload(err error) bool { return errcode.Of(err) == errcode.Overloaded }

func (h *failureHistory) isFailing() bool {
	now, failed := currentFailureSlot(), 0
	for i := range h.slots {
		if age := now - h.slots[i].Load(); age >= 0 && age < failureSlots {
			failed++
		}
	}
	return failed >= minFailedSlots
}

// Load describes how well this process serves its clients.
func (r *Router) Load() slowness.Load {
	return slowness.Load{Overloaded: r.cfg.Gate.IsOverloaded(), Failing: r.failures.isFailing()}
}
