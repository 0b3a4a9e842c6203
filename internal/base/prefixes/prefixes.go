// Package prefixes finds the longest of a set of prefixes that matches a key.
package prefixes

import "slices"

// Table maps a key to the value of its longest prefix. The zero value is empty.
type Table[V any] struct {
	values  map[string]V
	lengths []int // Of the prefixes, in ascending order
}

// NewTable returns the table for a map from prefixes to values. It keeps the map instead of copying it.
func NewTable[V any](values map[string]V) Table[V] {
	var lengths []int
	for prefix := range values {
		lengths = append(lengths, len(prefix))
	}
	slices.Sort(lengths)
	return Table[V]{values, slices.Compact(lengths)}
}

// Find returns the longest prefix that matches key, and its value. It returns zero values if none matches.
func (t Table[V]) Find(key []byte) (prefix []byte, value V) {
	for _, n := range slices.Backward(t.lengths) {
		prefix = key[:min(n, len(key))]
		if value, exists := t.values[string(prefix)]; exists {
			return prefix, value
		}
	}
	return nil, value
}
