package clock

import (
	"fmt"
	"strings"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/clocksync"
	"unkai/internal/core/kv"
	"unkai/internal/health/finding"
)

const (
	// skewLimit is the largest offset that is not reported, in milliseconds.
	skewLimit = 2 * clocksync.Tolerance
	// verifyGrace is how many milliseconds the time may be unverified before that is reported.
	// A starting node first has to measure the other clocks.
	verifyGrace = 5_000
	// maxNamed is the number of other nodes that a problem text names.
	maxNamed = 3

	skewHint       = "synchronize the clock, for example with NTP"
	singleHint     = "correct the system clock; if it is correct now, restart the node to use it"
	unverifiedHint = "start the nodes that are down and synchronize the clocks of all nodes"
)

// findings is what is wrong with the clocks. The log and the status both report it. Offsets are in milliseconds,
// and are positive for a clock that is ahead of the cluster time.
type findings struct {
	offset     int64               // of the system clock from the cluster time
	peers      map[kv.NodeID]int64 // offsets above skewLimit
	unverified bool                // for longer than verifyGrace
}

func (f *findings) isSkewed() bool { return abs(f.offset) > skewLimit }

// findProblems compares the system clocks of this node (own) and its peers with the cluster time.
// now is the monotonic time. c.mu must be held.
//
// A peer's offset comes from this node's measurement (sample) or from the peer's own report (claim), whichever
// is newer. A gateway has no members, and follows the time of a node.
func (c *Clock) findProblems(own, now int64) findings {
	f := findings{peers: map[kv.NodeID]int64{}}
	inCluster := c.isFollowing || len(c.members) > 0
	f.unverified = inCluster && c.state.Confidence != clocksync.Verified && now-c.lastVerified > verifyGrace
	if c.state.Confidence == clocksync.Unknown {
		return f
	}
	// The cluster time is known as an interval. Gap is the signed distance from it, or 0 within it.
	f.offset = clocksync.Point(own).Gap(c.state.Interval)
	for _, id := range c.members {
		s, measured := c.samples[id]
		cl, claimed := c.claims[id]
		offset := cl.offset
		if measured && (!claimed || s.MeasuredAt >= cl.at) {
			offset = s.System.Gap(c.state.Interval)
		}
		if id != c.self && abs(offset) > skewLimit {
			f.peers[id] = offset
		}
	}
	return f
}

func (c *Clock) chooseHint() string {
	if len(c.members) == 1 {
		return singleHint
	}
	return skewHint
}

// logChanges logs the problems that are new since the last call, and this node's that have ended.
func (c *Clock) logChanges(f findings) {
	old := c.logged
	c.logged = f
	switch {
	case f.isSkewed() && !old.isSkewed():
		c.log.Warn("system clock differs from the cluster time and is ignored",
			"offset", toDuration(f.offset), "hint", c.chooseHint())
	case !f.isSkewed() && old.isSkewed():
		c.log.Info("system clock no longer differs from the cluster time")
	}
	switch {
	case f.unverified && !old.unverified:
		c.log.Warn("no majority of clocks agrees on the time; keys may expire late", "hint", unverifiedHint)
	case !f.unverified && old.unverified:
		c.log.Info("a majority of clocks agrees on the time")
	}
	for _, id := range c.members {
		if offset := f.peers[id]; offset != 0 && old.peers[id] == 0 {
			c.log.Warn("clock of another node differs from the cluster time",
				"node", id.String(), "offset", toDuration(offset), "hint", skewHint)
		}
	}
}

// Status describes the clock for operators.
func (c *Clock) Status() api.ClockStatus {
	c.mu.Lock()
	defer c.mu.Unlock()
	f := c.findProblems(c.measureSystem(), c.Monotonic())
	out := api.ClockStatus{
		Time:     c.Now(),
		Verified: c.state.Confidence == clocksync.Verified,
		Offset:   float64(f.offset) / 1000,
	}
	var wrong []string
	if f.isSkewed() {
		wrong = append(wrong, "the system clock is "+describeOffset(f.offset)+" and is ignored")
		out.Findings = append(out.Findings, finding.ClockWrong.New("%s", wrong[0]).WithRemedy(c.chooseHint()))
	}
	for _, id := range c.members {
		offset, ok := f.peers[id]
		if !ok {
			continue
		}
		out.SkewedPeers = append(out.SkewedPeers, api.ClockOffset{Node: id.String(), Offset: float64(offset) / 1000})
		skew := finding.ClockWrong.About(api.NodeSubject(id.String()), "its clock is %s", describeOffset(offset))
		out.Findings = append(out.Findings, skew.WithRemedy(skewHint).AsBrief())
		if len(out.SkewedPeers) <= maxNamed {
			wrong = append(wrong, fmt.Sprintf("the clock of node %v is %s", id, describeOffset(offset)))
		}
	}
	if len(f.peers) > maxNamed {
		wrong = append(wrong, fmt.Sprintf("%d nodes in total have wrong clocks", len(f.peers)))
	}
	switch {
	case f.unverified:
		const fact = "no majority of clocks agrees on the time, so keys may expire late"
		wrong = append(wrong, fact)
		out.Findings = append(out.Findings, finding.ClockWrong.About(api.WholeCluster, fact).WithRemedy(unverifiedHint))
		out.Problem = strings.Join(wrong, "; ") + ": " + unverifiedHint
	case len(wrong) > 0:
		out.Problem = "clock skew: " + strings.Join(wrong, "; ") + ": " + c.chooseHint()
	}
	return out
}

func describeOffset(offset int64) string {
	if offset < 0 {
		return fmt.Sprintf("%v behind the cluster time", toDuration(-offset))
	}
	return fmt.Sprintf("%v ahead of the cluster time", toDuration(offset))
}

func toDuration(ms int64) time.Duration {
	return (time.Duration(ms) * time.Millisecond).Round(100 * time.Millisecond)
}

func abs(n int64) int64 { return max(n, -n) }
