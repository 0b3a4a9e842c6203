// Package pace limits the share of time that a background loop works. See docs/decisions/replication.md#pacing.
package pace

import "time"

const (
	// Ordinary work pauses pauseFactor times as long as it ran. Urgent work runs pauseFactor times as
	// long as it pauses. Both kinds thus make progress and leave time for client requests.
	pauseFactor = 4
	// maxPause keeps one stalled step from delaying ordinary work much longer than urgent work.
	maxPause = 5 * time.Second
)

// Pacer computes the pauses between the steps of a loop. The zero value paces ordinary work.
type Pacer struct {
	// IsUrgent raises the loop's share of the time from one fifth to four fifths.
	IsUrgent bool
	// MaxPeriod, if set, ends a pause this long after its step began. A loop whose steps grow with
	// its backlog therefore stops pausing before it falls behind.
	MaxPeriod time.Duration
}

// PauseAfter returns how long the loop must pause after a step of the given duration.
func (p Pacer) PauseAfter(worked time.Duration) time.Duration {
	pause := worked / pauseFactor
	if !p.IsUrgent {
		pause = max(pause, min(worked*pauseFactor, maxPause))
	}
	if p.MaxPeriod > 0 {
		pause = min(pause, max(p.MaxPeriod-worked, 0))
	}
	return pause
}
