// Package prefixes finds the longest prefix of a key.
package prefixes

import "slices"

// Table maps a key to the value of its longest prefix. The zero value is empty.
type Table[V any] struct {
	values  map[string]V
	lengths []int // Of the prefixes, in ascending order
}

// NewTable returns the table of values, which are by prefix. It keeps the map.
func NewTable[V any](values map[string]V) Table[V] {
	var lengths []int
	for prefix := range values {
		lengths = append(lengths, len(prefix))
	}
	slices.Sort(lengths)
	return Table[V]{values, slices.Compact(lengths)}
}

// Find returns zero values if no prefix matches.
func (t Table[V]) Find(key []byte) (prefix []byte, value V) {
	for _, n := range slices.Backward(t.lengths) {
		prefix = key[:min(n, len(key))]
		if value, exists := t.values[string(prefix)]; exists {
			return prefix, value
		}
	}
	return nil, value
}
