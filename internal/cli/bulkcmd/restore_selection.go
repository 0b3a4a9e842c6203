package bulkcmd

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"unkai/internal/backup"
	"unkai/internal/base/humanize"
	"unkai/internal/cli/command"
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

// mayContain reports whether an unreadable record may hold a selected key. The record may be the group of a hash tag.
// Its name then reveals only the scope of its keys, which is the prefix of their namespace or Redis database.
func (s *keySelection) mayContain(record []byte) bool {
	scope, isGroup := hashtag.CutScope(record)
	if !isGroup {
		return s.contains(record)
	}
	return bytes.HasPrefix(scope, s.prefix) || bytes.HasPrefix(s.prefix, scope)
}

// take reports whether a key of the backup is selected, and if so, records that it was found.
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

// listKeys returns the named keys that were found, or the others.
func (s *keySelection) listKeys(isFound bool) []string {
	all := slices.Sorted(maps.Keys(s.isFound))
	return slices.DeleteFunc(all, func(key string) bool { return s.isFound[key] != isFound })
}

// check returns an error if a named key or the prefix has matched nothing. Call it after the backup's last key.
func (s *keySelection) check() error {
	switch missing := s.listKeys(false /* isFound */); {
	case len(missing) > 0:
		examples := missing[:min(len(missing), maxNamedExamples)]
		text := fmt.Sprintf("the backup lacks %s: %q", humanize.Plural(len(missing), "named key"), examples)
		if len(s.prefix) > 0 {
			text += fmt.Sprintf(", or prefix %q excludes them", s.prefix)
		}
		return errors.New(text)
	case len(s.prefix) > 0 && s.matches == 0:
		return fmt.Errorf("the backup has no key with prefix %q\ncheck the spelling, or name an earlier backup",
			s.prefix)
	}
	return nil
}

// findInOtherBackups returns an error that names the newest backup with each named key that from lacks. It returns
// nil if from has them all.
func findInOtherBackups(ctx context.Context, app *command.App, from *restoreSource) error {
	missing := from.keys.listKeys(false /* isFound */)
	if len(missing) == 0 {
		return nil
	}
	var others []backup.Snapshot
	var err error
	if from.dir != "" {
		if others, err = backup.ListSnapshots(from.dir); err != nil {
			return err
		}
	}
	others = slices.DeleteFunc(others, func(x backup.Snapshot) bool { return x.Path == from.path })
	if len(others) == 0 {
		return errors.New("check the spelling, or name an earlier backup")
	}
	defer app.ShowProgress("")
	var findings []error
	for _, x := range slices.Backward(others) {
		app.ShowProgress("searching " + x.Path)
		search := newKeySelection("", missing)
		if err := search.scan(ctx, x.Path); err != nil {
			findings = append(findings, fmt.Errorf("could not search all of %s: %w", x.Path, err))
		}
		if found := search.listKeys(true /* isFound */); len(found) > 0 {
			findings = append(findings, fmt.Errorf("the newest backup with %q is %s: repeat the command with that path",
				found[:min(len(found), maxNamedExamples)], x.Path))
		}
		missing = search.listKeys(false /* isFound */)
		if len(missing) == 0 || ctx.Err() != nil {
			return errors.Join(findings...)
		}
	}
	return errors.Join(append(findings, fmt.Errorf("found %q in no other backup: check the spelling",
		missing[:min(len(missing), maxNamedExamples)]))...)
}

// scan reads a backup until it has found all named keys.
func (s *keySelection) scan(ctx context.Context, path string) (err error) {
	it, err := backup.OpenIterator(path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, it.Close()) }()
	for ctx.Err() == nil && s.matches < int64(len(s.isFound)) {
		k, err := it.Next()
		if isEndOfInput(err) {
			return nil
		}
		if err != nil {
			return err
		}
		s.take(k.Key)
	}
	return ctx.Err()
}
