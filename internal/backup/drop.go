package backup

import "fmt"

// IsLargeDrop reports whether fewer than half as many keys remain. Such a drop may be a mistake, so no command
// deletes or replaces the copy from before it until an operator agrees. Keys that expire while others replace them
// are no drop.
func IsLargeDrop(before, after int64) bool { return 2*after < before }

// DropError reports that a copy was not replaced because of a large drop in keys.
type DropError struct{ Before, After int64 }

func (e *DropError) Error() string {
	return fmt.Sprintf("most keys have gone: there were %d, and there are %d now", e.Before, e.After)
}

// CheckDrop returns a *DropError for a large drop (IsLargeDrop).
func CheckDrop(before, after int64) error {
	if IsLargeDrop(before, after) {
		return &DropError{Before: before, After: after}
	}
	return nil
}
