package replica

import (
	"errors"
	"fmt"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

var errTooHigh = errors.New("ballot out of range")

// ValidateBallot returns an error if a ballot from another node is implausibly high. A replica that promised it
// would reject all lower ballots, and a purge would make it the bucket's minimum. Such a ballot would then block
// all new keys of the bucket.
func ValidateBallot(b kv.Ballot) error {
	if b.Counter() > register.MaxCounter {
		return fmt.Errorf("%w: %v", errTooHigh, b)
	}
	return nil
}
