package backup

import "fmt"

// DropError reports that a copy was not replaced because of a large drop in keys.
type DropError struct{ Before, After int64 }

func (e *DropError) Error() string {
	return fmt.Sprintf("most keys have gone: there were %d, and there are %d now", e.Before, e.After)
}

// CheckDrop returns a *DropError if fewer than half as many keys remain. It protects an export and the target of an
// import, whose commands know only these totals. A backup compares its keys instead (loss.go).
func CheckDrop(before, after int64) error {
	if 2*after < before {
		return &DropError{Before: before, After: after}
	}
	return nil
}
