package cli

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"slices"

	"unkai/internal/base/humanize"
	"unkai/internal/core/hashtag"
)

// keySelection applies --prefix and --key to the keys of a backup, and finds what they fail to match.
type keySelection struct {
	prefix  []byte
	isFound map[string]bool // By named key; empty if the selection names none
	matches int64
}

// maxNamedExamples keeps the error for keys that are not in the backup short.
const maxNamedExamples = 10

func newKeySelection(prefix string, keys []string) *keySelection {
	s := &keySelection{prefix: []byte(prefix), isFound: map[string]bool{}}
	for _, key := range keys {
		s.isFound[key] = false
	}
	return s
}

func (s *keySelection) namesKeys() bool { return len(s.isFound) > 0 }

func (s *keySelection) contains(key []byte) bool {
	_, isNamed := s.isFound[string(key)]
	return bytes.HasPrefix(key, s.prefix) && (isNamed || !s.namesKeys())
}

// mayContain reports whether an unreadable record may hold a selected key. The record may be a group, whose name
// shows only the scope of its keys.
func (s *keySelection) mayContain(record []byte) bool {
	scope, isGroup := hashtag.CutScope(record)
	if !isGroup {
		return s.contains(record)
	}
	return bytes.HasPrefix(scope, s.prefix) || bytes.HasPrefix(s.prefix, scope)
}

// take is contains for a key that the backup has.
func (s *keySelection) take(key []byte) bool {
	if !s.contains(key) {
		return false
	}
	s.matches++
	if s.namesKeys() {
		s.isFound[string(key)] = true
	}
	return true
}

// check returns an error if a named key or the prefix has matched nothing. Call it after the backup's last key.
func (s *keySelection) check() error {
	const advice = "check the spelling, or name an earlier backup"
	missing := slices.DeleteFunc(slices.Sorted(maps.Keys(s.isFound)), func(key string) bool { return s.isFound[key] })
	switch {
	case len(missing) > 0:
		examples := missing[:min(len(missing), maxNamedExamples)]
		text := fmt.Sprintf("the backup lacks %s: %q", humanize.Plural(len(missing), "named key"), examples)
		if len(s.prefix) > 0 {
			text += fmt.Sprintf(", or prefix %q excludes them", s.prefix)
		}
		return errors.New(text + "\n" + advice)
	case len(s.prefix) > 0 && s.matches == 0:
		return fmt.Errorf("the backup has no key with prefix %q\n%s", s.prefix, advice)
	}
	return nil
}
