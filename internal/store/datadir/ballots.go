package datadir

import (
	"fmt"
	"strconv"
)

// BallotFile records the highest ballot counter that this node may have used, so that the node never reuses a
// counter after a restart. The node reserves the counters of its Paxos ballots before it uses them. The file has a
// mirror (mirror.go).
type BallotFile struct{ file File }

// Load returns the highest reservation in the file or its mirror, or 0 if there is none. isCurrent is false if the
// file is missing or is an older copy, in which case the node may have used higher counters.
func (b BallotFile) Load() (counter uint64, isCurrent bool, err error) {
	const name = "ballot reservation"
	if counter, err = b.file.loadUint(name, 63); err != nil { // Releases up to 0.4.0 could exceed 48 bits
		return 0, false, fmt.Errorf("%w; if the file is corrupt, delete it, and the node rebuilds it", err)
	}
	if mirrored, err := b.file.Mirror().loadUint(name, 63); err == nil && mirrored > counter {
		return mirrored, false, nil
	}
	return counter, counter > 0, nil
}

// Reserve durably reserves all counters up to upTo.
func (b BallotFile) Reserve(upTo uint64) error {
	if err := b.file.SaveWithMirror([]byte(strconv.FormatUint(upTo, 10) + "\n")); err != nil {
		return fmt.Errorf("reserve ballots: %w", err)
	}
	return nil
}
