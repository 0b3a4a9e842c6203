package topology

import (
	"bytes"
	"slices"
)

// FlushScope is the set of keys that one flush removes. The zero value covers all keys.
type FlushScope struct {
	Prefix []byte `json:"prefix"`
	// Parts override Prefix for the keys that they match, and the longest match decides. They are sorted, and each
	// starts with Prefix.
	Parts []FlushPart `json:"parts,omitempty"`
}

// FlushPart states whether a flush spares the keys with a prefix.
type FlushPart struct {
	Prefix   []byte `json:"prefix"`
	IsSpared bool   `json:"spared,omitempty"`
}

// IsEverything reports whether s covers all keys.
func (s FlushScope) IsEverything() bool { return len(s.Prefix) == 0 && len(s.Parts) == 0 }

// Equals reports whether two scopes are the same.
func (s FlushScope) Equals(other FlushScope) bool {
	isSamePart := func(a, b FlushPart) bool { return a.IsSpared == b.IsSpared && bytes.Equal(a.Prefix, b.Prefix) }
	return bytes.Equal(s.Prefix, other.Prefix) && slices.EqualFunc(s.Parts, other.Parts, isSamePart)
}

// Covers reports whether the flush removes key.
func (s FlushScope) Covers(key []byte) bool {
	for _, part := range slices.Backward(s.Parts) { // The longest match comes last.
		if bytes.HasPrefix(key, part.Prefix) {
			return !part.IsSpared
		}
	}
	return bytes.HasPrefix(key, s.Prefix)
}

// Under returns the scope with outer prepended to all its prefixes.
func (s FlushScope) Under(outer []byte) FlushScope {
	out := FlushScope{Prefix: slices.Concat(outer, s.Prefix)}
	for _, part := range s.Parts {
		part.Prefix = slices.Concat(outer, part.Prefix)
		out.Parts = append(out.Parts, part)
	}
	return out
}

// CoveredPrefixes returns the prefixes that the flush removes, apart from the spared parts within them.
func (s FlushScope) CoveredPrefixes() (prefixes [][]byte) {
	for _, part := range s.steps() {
		if !part.IsSpared {
			prefixes = append(prefixes, part.Prefix)
		}
	}
	return prefixes
}

// steps returns s as parts, of which each overrides the earlier ones. A spared part lies within an earlier part.
func (s FlushScope) steps() []FlushPart {
	if s.Covers(s.Prefix) {
		return slices.Concat([]FlushPart{{Prefix: s.Prefix}}, s.Parts)
	}
	// Parts[0] spares s.Prefix itself, so the flush covers only what the later parts select.
	return s.Parts[1:]
}

// isValid reports whether the prefixes of s can be stored in a FlushTable.
func (s FlushScope) isValid() bool {
	for i, part := range s.Parts {
		isSorted := i == 0 || bytes.Compare(s.Parts[i-1].Prefix, part.Prefix) < 0
		if !isSorted || !bytes.HasPrefix(part.Prefix, s.Prefix) {
			return false
		}
	}
	isTooLong := func(part FlushPart) bool { return len(part.Prefix) > maxFlushPrefixLen }
	return !slices.ContainsFunc(s.steps(), isTooLong)
}

// Filter returns the part of s whose keys match, or false if there is none. The result of matches must depend only on
// which of the given prefixes a key has.
func (s FlushScope) Filter(prefixes [][]byte, matches func(key []byte) bool) (FlushScope, bool) {
	// The result can change only where a part or one of the prefixes begins.
	boundaries := [][]byte{s.Prefix}
	for _, part := range s.Parts {
		boundaries = append(boundaries, part.Prefix)
	}
	for _, prefix := range prefixes {
		if bytes.HasPrefix(prefix, s.Prefix) {
			boundaries = append(boundaries, prefix)
		}
	}
	slices.SortFunc(boundaries, bytes.Compare)
	kept := FlushScope{Prefix: s.Prefix}
	for _, prefix := range boundaries {
		isCovered := s.Covers(prefix) && matches(prefix)
		if isCovered != kept.Covers(prefix) {
			kept.Parts = append(kept.Parts, FlushPart{Prefix: prefix, IsSpared: !isCovered})
		}
	}
	steps := kept.steps()
	if len(steps) == 0 {
		return FlushScope{}, false
	}
	if first, last := steps[0], steps[len(steps)-1]; bytes.HasPrefix(last.Prefix, first.Prefix) {
		// One part encloses all others, so it can be the scope's prefix.
		return FlushScope{Prefix: first.Prefix, Parts: steps[1:]}, true
	}
	return kept, true
}

// RestrictToCaches returns the part of s that belongs to cache namespaces, or false if there is none. The topology
// must be sealed.
func (t *NamespaceTable) RestrictToCaches(s FlushScope) (FlushScope, bool) {
	prefixes := make([][]byte, len(t.Namespaces))
	for i := range t.Namespaces {
		prefixes[i] = t.Namespaces[i].Prefix
	}
	return s.Filter(prefixes, t.IsEvictable)
}
