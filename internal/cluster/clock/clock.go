// Package clock provides the cluster time of a node or gateway: the monotonic clock plus an offset on which the
// nodes have agreed. The time is verified once a majority of the clocks agrees on it. Every TTL and expiration
// decision uses it instead of the system clock. All times are in milliseconds since 1970.
//
// Nodes and gateways exchange a [Reading] of their clocks (measure.go). Package clocksync computes the offset and its
// [clocksync.Confidence] from those measurements. status.go reports the clocks that differ. suspend.go measures how
// long the machine was suspended, which would otherwise look like a jump of the system clock.
package clock

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/clocksync"
	"unkai/internal/core/kv"
)

const (
	// SampleLifetime is how long a measurement of another node counts, in milliseconds.
	// A node that is down must not keep voting on the time.
	SampleLifetime = 30_000
	// beforeAnyTTL is the earliest time while nothing is known. Only items that were stored with
	// a negative TTL, whose expiration time is 1, have expired by then.
	beforeAnyTTL = 1
)

// Clock holds the cluster time of one process. It is safe for concurrent use.
//
// The Clock collects measurements of the other nodes' clocks (measure.go), and package clocksync computes the offset
// from them. The offset is an interval, which is wide while the clocks disagree.
// See docs/decisions/deletes-and-expiration.md#cluster-time.
type Clock struct {
	system   func() int64
	log      *slog.Logger
	started  time.Time
	estimate atomic.Pointer[clocksync.Estimate] // a copy of state.Estimate for readers without mu
	lead     atomic.Int64                       // see TTLBase
	steps    atomic.Uint64                      // see Steps

	// Go's monotonic clock stops while the machine is suspended, so that time is added.
	suspension       func() (atLeast, atMost int64)
	suspendedAtStart int64
	suspended        atomic.Int64 // since New

	mu          sync.Mutex // guards the fields below
	state       clocksync.State
	self        kv.NodeID
	members     []kv.NodeID                    // sorted; empty on a gateway, and before a node has joined
	samples     map[kv.NodeID]clocksync.Sample // the latest measurement of each node; these vote
	claims      map[kv.NodeID]claim            // these only reveal wrong clocks to the operator
	isFollowing bool                           // this is a gateway, and a node has reported the time
	// lastVerified is the monotonic time at which the cluster time was last seen verified.
	lastVerified int64
	logged       findings // as of the last update, so that each problem is logged once
}

// New returns a clock that is not verified yet. system reads the system clock.
func New(system func() int64, log *slog.Logger) *Clock {
	c := &Clock{
		system: system, log: log, started: time.Now(), suspension: measureSuspension,
		samples: map[kv.NodeID]clocksync.Sample{}, claims: map[kv.NodeID]claim{},
	}
	_, c.suspendedAtStart = c.suspension()
	first := clocksync.Estimate{Interval: clocksync.Point(c.measureSystem())}
	c.state.Estimate = first
	c.estimate.Store(&first)
	return c
}

// Now returns the cluster time. While clocks disagree it returns the latest plausible time, so an
// expiration time that is computed from it is never too early.
func (c *Clock) Now() int64 { return c.Monotonic() + c.estimate.Load().Hi }

// TTLBase returns the time from which a TTL counts. It equals Now, except in a one-node cluster whose system clock has
// jumped ahead. Now ignores the jump until a restart adopts it. TTLBase includes it at once, so that the restart does
// not shorten the TTLs set in between. Never use TTLBase to decide whether a time has passed, because the jump may be
// wrong.
func (c *Clock) TTLBase() int64 { return c.Now() + c.TTLLead() }

// TTLLead returns how far TTLBase is ahead of Now.
func (c *Clock) TTLLead() int64 { return c.lead.Load() }

// setLead counts a change as a step, so that gateways learn of it.
func (c *Clock) setLead(lead int64) {
	if abs(c.lead.Swap(lead)-lead) > clocksync.Tolerance {
		c.steps.Add(1)
	}
}

// Earliest returns a time that has certainly passed. It equals Now if the clocks are synchronized.
// Decisions that remove data use it.
func (c *Clock) Earliest() int64 {
	e := c.estimate.Load()
	if e.Confidence == clocksync.Unknown { // too few clocks were measured to give a lower bound
		return beforeAnyTTL
	}
	return c.Monotonic() + e.Lo
}

// System returns the time of the system clock.
func (c *Clock) System() int64 { return c.system() }

// Monotonic returns the milliseconds since New.
func (c *Clock) Monotonic() int64 { return time.Since(c.started).Milliseconds() + c.suspended.Load() }

// Steps counts how often the cluster time has jumped or changed its confidence.
func (c *Clock) Steps() uint64 { return c.steps.Load() }

// measureSystem returns the offset of the system clock. It retries if the goroutine was
// descheduled between reading the two clocks.
func (c *Clock) measureSystem() (offset int64) {
	for range 4 {
		before := c.Monotonic()
		offset = c.system() - before
		if c.Monotonic()-before <= 1 {
			break
		}
	}
	return offset
}

// SetMembers sets the nodes whose clocks vote, including this one, and calls Update.
func (c *Clock) SetMembers(self kv.NodeID, members []kv.NodeID) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.self, c.members = self, slices.Sorted(slices.Values(members))
	c.updateLocked()
}

// Update reads the system clock, recomputes the cluster time and logs what has changed. It should
// be called once per second.
func (c *Clock) Update() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.updateLocked()
}

func (c *Clock) updateLocked() {
	// The lower bound now, minus the upper bound at the start, never overstates the suspension. The maximum keeps
	// Monotonic from going back.
	total, _ := c.suspension()
	c.suspended.Store(max(c.suspended.Load(), total-c.suspendedAtStart))
	own := c.measureSystem()
	now := c.Monotonic()
	maps.DeleteFunc(c.samples, func(id kv.NodeID, s clocksync.Sample) bool {
		isNonMember := len(c.members) > 0 && !c.isMember(id)
		return now-s.MeasuredAt > SampleLifetime || isNonMember
	})
	maps.DeleteFunc(c.claims, func(id kv.NodeID, cl claim) bool {
		return now-cl.at > SampleLifetime || !c.isMember(id)
	})
	if !c.isFollowing {
		c.publishState(c.state.Vote(now, own, len(c.members), slices.Collect(maps.Values(c.samples))))
		lead := int64(0)
		if len(c.members) == 1 && own > c.state.Hi+clocksync.Tolerance {
			lead = own - c.state.Hi
		}
		c.setLead(lead)
	}
	if c.state.Confidence == clocksync.Verified {
		c.lastVerified = now
	}
	c.logChanges(c.findProblems(own, now))
}

func (c *Clock) isMember(id kv.NodeID) bool {
	_, ok := slices.BinarySearch(c.members, id)
	return ok
}

func (c *Clock) publishState(next clocksync.State) {
	old := c.state.Estimate
	c.state = next
	if old == next.Estimate {
		return
	}
	c.estimate.Store(&next.Estimate)
	if !old.Differs(next.Estimate) {
		return
	}
	c.steps.Add(1)
	if old.Confidence == clocksync.Verified && !old.Agrees(next.Interval) {
		c.log.Warn("cluster time stepped to follow the majority of the nodes' clocks",
			"step", toDuration(next.Gap(old.Interval)),
			"hint", "check that the nodes' clocks are correct, because keys expire by the cluster time")
	}
}
