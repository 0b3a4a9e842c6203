package replica

import (
	"errors"
	"fmt"

	"unkai"
)

// maxBallotCounter limits ballots received from other nodes to seven eighths of the range. This
// leaves ballots for a bucket whose minimum ballot is at sweep.MaxPurgedCounter.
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
