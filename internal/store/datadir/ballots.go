package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"
)

// BallotFile records the highest ballot counter that this node may have used, so that the node
// never reuses a counter after a restart.
type BallotFile struct{ file File }

// MinCounter returns the reserved counter, or 0 for a new node.
func (b BallotFile) MinCounter() (uint64, error) {
	text, err := b.file.Load()
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, fmt.Errorf("read the ballot reservation: %w", err)
	}
	n, err := strconv.ParseUint(strings.TrimSpace(string(text)), 10, 48)
	if err != nil {
		return 0, fmt.Errorf("read the ballot reservation: %s: %w", string(b.file), err)
	}
	return n, nil
}

// Reserve durably reserves all counters up to upTo.
func (b BallotFile) Reserve(upTo uint64) error {
	if err := b.file.Save([]byte(strconv.FormatUint(upTo, 10) + "\n")); err != nil {
		return fmt.Errorf("reserve ballots: %w", err)
	}
	return nil
}
