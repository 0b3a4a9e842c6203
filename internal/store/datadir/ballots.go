package datadir

import (
	"fmt"
	"strconv"
)

// BallotFile records the highest ballot counter that this node may have used, so that the node
// never reuses a counter after a restart.
type BallotFile struct{ file File }

// MinCounter returns the reserved counter, or 0 for a new node.
func (b BallotFile) MinCounter() (uint64, error) {
	return b.file.loadUint("ballot reservation", 48)
}

// Reserve durably reserves all counters up to upTo.
func (b BallotFile) Reserve(upTo uint64) error {
	if err := b.file.Save([]byte(strconv.FormatUint(upTo, 10) + "\n")); err != nil {
		return fmt.Errorf("reserve ballots: %w", err)
	}
	return nil
}
