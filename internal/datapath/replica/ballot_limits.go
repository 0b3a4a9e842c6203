package replica

import (
	"errors"
	"fmt"

	"unkai"
)

// MaxPurgedCounter limits the counter of a bucket's minimum ballot to three quarters of the range.
// A minimum ballot never decreases and is copied with the bucket, so one near the end of the range
// would leave no ballots for new keys. Clocks reach only the middle of the range. Beyond it,
// counters grow by one stride per round or by the reservation at startup, so no bucket reaches this
// limit. A lower limit is unsafe, because a busy key's counter can run ahead of every clock.
const MaxPurgedCounter = 3 << 46

// maxBallotCounter limits ballots received from other nodes to seven eighths of the range. This
// leaves ballots for a bucket whose minimum ballot is at MaxPurgedCounter.
const maxBallotCounter = 7 << 45

var errTooHigh = errors.New("ballot out of range")

// ValidateBallots returns an error if a ballot from another node is implausibly high. A replica
// that promised it would reject all lower ballots, and a purge would make it the bucket's minimum.
func ValidateBallots(ballots ...unkai.Ballot) error {
	for _, b := range ballots {
		if b.Counter() > maxBallotCounter {
			return fmt.Errorf("%w: %v", errTooHigh, b)
		}
	}
	return nil
}
