// Package sliceutil extends the standard package slices.
package sliceutil

// Count returns the number of items that match.
func Count[T any](items []T, matches func(T) bool) (n int) {
	for _, item := range items {
		if matches(item) {
			n++
		}
	}
	return n
}
