package admission

import "time"

const (
	// During an overload, background work pauses yieldFactor times as long as it has worked. It keeps a
	// share of the time, because an overload can last.
	yieldFactor = 4
	maxYield    = 5 * time.Second
)

// IsOverloaded is the signal for background work to yield. A nil Gate is never overloaded.
func (g *Gate) IsOverloaded() bool { return g != nil && g.Stats().IsOverloaded }

// YieldTime returns the least time that background work must pause after it has worked for some time.
func (g *Gate) YieldTime(worked time.Duration) time.Duration {
	if !g.IsOverloaded() {
		return 0
	}
	return min(yieldFactor*worked, maxYield)
}
