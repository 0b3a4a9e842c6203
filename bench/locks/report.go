package main

import (
	"slices"
	"strings"
	"time"

	"unkai/bench/internal/harness"
)

// grant is an interval in which a client was entitled to a lock.
type grant struct {
	lock  string
	from  time.Time
	until time.Time
}

// countDoubleGrants counts the grants that began while another client held the lock.
func countDoubleGrants(grants []grant) (count int) {
	slices.SortFunc(grants, func(a, b grant) int { return a.from.Compare(b.from) })
	heldUntil := map[string]time.Time{}
	for _, g := range grants {
		if g.from.Before(heldUntil[g.lock]) && g.from.Before(g.until) {
			count++
		}
		if g.until.After(heldUntil[g.lock]) {
			heldUntil[g.lock] = g.until
		}
	}
	return count
}

// counter is the history of a key that one client increments.
type counter struct {
	key          string
	replies      []int64
	longestPause time.Duration
}

// countLostIncrements counts the replies that repeat another or exceed the final value. An increment
// that was applied without a reply only leaves a gap, so the count is never too high.
func countLostIncrements(replies []int64, final int64) int {
	kept := map[int64]bool{}
	for _, value := range replies {
		if value <= final {
			kept[value] = true
		}
	}
	return len(replies) - len(kept)
}

// result is the outcome of one failover.
type result struct {
	Grants         int
	DoubleGrants   int
	Increments     int // Acknowledged
	LostIncrements int
	LongestPause   time.Duration // Between two acknowledged increments of one client
}

type row struct {
	Fault  string
	System string
	Rounds []result
}

type report struct {
	harness.Conditions
	Versions []string
	Rows     []row
}

func (r *report) Print(m *harness.Markdown) {
	m.Text("Versions: %s. Each row covers all rounds.", strings.Join(slices.Compact(r.Versions), "; "))
	m.Table("Fault | System | Double grants | Lost increments | Longest pause (s)")
	for _, row := range r.Rows {
		var total result
		for _, round := range row.Rounds {
			total.Grants += round.Grants
			total.DoubleGrants += round.DoubleGrants
			total.Increments += round.Increments
			total.LostIncrements += round.LostIncrements
			total.LongestPause = max(total.LongestPause, round.LongestPause)
		}
		m.Row("%s | %s | %d of %d | %d of %d | %.1f", row.Fault, row.System,
			total.DoubleGrants, total.Grants, total.LostIncrements, total.Increments, total.LongestPause.Seconds())
	}
}
