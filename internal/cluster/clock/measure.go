package clock

import (
	"unkai/internal/core/clocksync"
	"unkai/internal/core/kv"
)

// A node measures the clocks of other nodes with its heartbeats, and a gateway measures that of a node with its
// topology requests. The round trip bounds the error of a measurement. A measurement is stored as a
// clocksync.Sample, whose intervals are offsets from this process's monotonic clock.

// Reading is what a node sends to other nodes and to gateways about its clocks. Times are in Unix milliseconds.
type Reading struct {
	System int64 `json:"system"`
	// Earliest and Latest bound the cluster time. Earliest is 0 while there is no lower bound.
	Earliest int64 `json:"earliest,omitempty"`
	Latest   int64 `json:"latest"`
	Verified bool  `json:"verified,omitempty"`
	// Lead is how far Clock.TTLBase, the time from which a TTL counts, is ahead of Latest. It is 0 except in a one-node
	// cluster whose system clock has jumped ahead.
	Lead int64 `json:"lead,omitempty"`
}

// Read returns the current reading.
func (c *Clock) Read() *Reading {
	own := c.measureSystem()
	e := c.estimate.Load()
	now := c.Monotonic()
	r := &Reading{System: now + own, Latest: now + e.Hi, Verified: e.Confidence == clocksync.Verified}
	r.Lead = c.lead.Load()
	if e.Confidence != clocksync.Unknown {
		r.Earliest = now + e.Lo
	}
	return r
}

// toSample converts a reading that was taken between two monotonic times.
func (r *Reading) toSample(sent, received int64) clocksync.Sample {
	s := clocksync.Sample{
		MeasuredAt: sent,
		RoundTrip:  received - sent,
		System:     clocksync.Interval{Lo: r.System - received, Hi: r.System - sent},
	}
	s.Cluster.Interval = clocksync.Interval{Lo: r.Earliest - received, Hi: r.Latest - sent}
	switch {
	case r.Earliest == 0: // the confidence stays Unknown
		s.Cluster.Lo = r.Latest - received
	case r.Verified:
		s.Cluster.Confidence = clocksync.Verified
	default:
		s.Cluster.Confidence = clocksync.Bounded
	}
	return s
}

// RecordReply records the reading in a node's reply to a request that was sent at a monotonic time.
func (c *Clock) RecordReply(id kv.NodeID, sent int64, r *Reading) {
	c.recordSample(id, r.toSample(sent, c.Monotonic()))
}

func (c *Clock) recordSample(id kv.NodeID, s clocksync.Sample) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if old, ok := c.samples[id]; ok {
		if old.MeasuredAt > s.MeasuredAt {
			return // replies can overtake each other
		}
		s.System = old.System.Refine(s.System) // the intersection, or the new interval if they are disjoint
	}
	c.samples[id] = s
	c.updateLocked()
}

// claim is a node's own statement of how far its system clock is from the cluster time.
type claim struct{ at, offset int64 }

// RecordRequest records the reading in a node's request. Its age is unknown, so it has no vote.
// It lets a node of a large cluster report the wrong clock of a node that it does not measure.
func (c *Clock) RecordRequest(id kv.NodeID, r *Reading) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if r.Verified && c.isMember(id) {
		c.claims[id] = claim{c.Monotonic(), r.System - r.Latest}
	}
}

// SyncToNode makes a gateway use the cluster time of a node. The request was sent at a monotonic
// time and waited at the node for some milliseconds. SyncToNode reports whether the measurement was
// precise.
func (c *Clock) SyncToNode(sent, waited int64, r *Reading) (precise bool) {
	received := c.Monotonic()
	if sent+waited > received+clocksync.Tolerance {
		return false // the monotonic clock was paused, as it is while a machine is suspended
	}
	s := r.toSample(min(sent+waited, received), received)
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isFollowing = true
	c.setLead(r.Lead)
	c.publishState(c.state.Follow(c.measureSystem(), s))
	c.updateLocked()
	return s.System.IsPrecise()
}

// NeedsMajority reports whether the node should measure all members rather than only its gossip
// peers: its time is not verified, or its system clock or another node's time contradicts it.
func (c *Clock) NeedsMajority() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.state.Confidence != clocksync.Verified || !c.state.Agrees(clocksync.Point(c.measureSystem())) {
		return true
	}
	for _, s := range c.samples {
		if s.Cluster.Confidence == clocksync.Verified && abs(s.Cluster.Gap(c.state.Interval)) > skewLimit {
			return true
		}
	}
	return false
}
