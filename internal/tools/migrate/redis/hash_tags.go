package redis

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"unkai/internal/core/hashtag"
	"unkai/internal/core/rediskey"
)

// tagSample describes the sampled keys that have a hash tag. The zero value is empty.
//
// In a namespace with --hash-tags, Unkai stores the keys with one tag in one record, so that a request can change
// them atomically. Assess uses the sample to suggest such a namespace.
type tagSample struct {
	databases map[string]*taggedKeys // By the database's prefix
}

// taggedKeys describes the keys with a hash tag in one database.
type taggedKeys struct {
	count      int
	prefix     []byte         // The longest namespace prefix that covers them all and ends before their tags
	groupSizes map[string]int // In bytes, by tag
}

// addKey adds a stored key, unless it has no tag.
func (s *tagSample) addKey(key []byte, valueLen int) {
	database, name := key[:rediskey.PrefixLen(key)], key[rediskey.PrefixLen(key):]
	tag := hashtag.Tag(name)
	if len(tag) == len(name) {
		return
	}
	keys := s.databases[string(database)]
	if keys == nil {
		keys = &taggedKeys{prefix: key[:min(len(key), hashtag.MaxPrefixLen)], groupSizes: map[string]int{}}
		if s.databases == nil {
			s.databases = map[string]*taggedKeys{}
		}
		s.databases[string(database)] = keys
	}
	keys.count++
	keys.groupSizes[string(tag)] += hashtag.MemberSize(key, valueLen)
	shared := 0
	for shared < min(len(keys.prefix), len(key)) && keys.prefix[shared] == key[shared] && suitsPrefix(key[shared]) {
		shared++
	}
	keys.prefix = bytes.Clone(key[:shared])
}

// suitsPrefix reports whether a suggested prefix may contain c. The prefix must be valid, fit between single
// quotes in a shell, and end before the tag.
func suitsPrefix(c byte) bool { return c > ' ' && c <= '~' && c != '\'' && c != '{' }

// listAdvice returns the command that each database needs, and warns of a group that would be too large.
func (s *tagSample) listAdvice(maxValue int) (advice []string) {
	for _, database := range slices.Sorted(maps.Keys(s.databases)) {
		keys := s.databases[database]
		advice = append(advice, fmt.Sprintf(
			"%d of the sampled keys have a {tag}; if clients use several of them in one request, "+
				"run this before the import: unkai namespace set '%s' --hash-tags", keys.count, keys.prefix))
		largest := slices.MaxFunc(slices.Sorted(maps.Keys(keys.groupSizes)), func(a, b string) int {
			return keys.groupSizes[a] - keys.groupSizes[b]
		})
		if hashtag.HeaderLen+keys.groupSizes[largest] > maxValue {
			advice = append(advice, fmt.Sprintf(
				"with --hash-tags, the keys with the tag %.100q would exceed the default --max-value together",
				largest))
		}
	}
	return advice
}
