package backup

import (
	"context"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
)

// SeriesCheck verifies the snapshots of a series. Snapshots share files through hard links, so one bad block can
// damage several of them. The check reads each shared file once.
type SeriesCheck struct {
	// Selects limits the check to the files with some names. If it is nil, the check covers all files.
	Selects func(name string) bool

	results map[manifestEntry][]fileResult
}

type fileResult struct {
	info     fs.FileInfo
	problems []Problem
}

// DamagedSnapshot is a snapshot that a restore could not read completely.
type DamagedSnapshot struct {
	Path     string    `json:"path"`
	Problems []Problem `json:"problems"`
}

// Run checks all snapshots in a directory except the one at the path skip. It returns the number that it has
// checked, and the damaged ones in the order of their names.
func (c *SeriesCheck) Run(ctx context.Context, series, skip string) (checked int, _ []DamagedSnapshot, _ error) {
	paths, err := listSnapshotPaths(series)
	if err != nil {
		return 0, nil, err
	}
	var damaged []DamagedSnapshot
	c.results = map[manifestEntry][]fileResult{}
	for _, path := range paths {
		if path == skip {
			continue
		}
		problems, err := c.checkSnapshot(ctx, path)
		if ctx.Err() != nil {
			return checked, damaged, context.Cause(ctx)
		}
		if err != nil {
			if _, statErr := os.Stat(path); errors.Is(statErr, fs.ErrNotExist) { // An update has pruned it
				continue
			}
			problems = []Problem{{File: manifestName, Reason: err.Error()}}
		}
		checked++
		if len(problems) > 0 {
			damaged = append(damaged, DamagedSnapshot{path, problems})
		}
	}
	return checked, damaged, nil
}

func (c *SeriesCheck) checkSnapshot(ctx context.Context, path string) ([]Problem, error) {
	lock, err := lockForReading(path)
	if err != nil {
		return nil, err
	}
	defer func() { _ = lock.Close() }() // only read
	d, err := Open(path, false /* write */)
	if err != nil {
		return nil, err
	}
	problems := slices.Clone(d.problems)
	for part, files := range d.Manifest.Files {
		if len(files) == 0 {
			problems = append(problems, missingPart(part))
		}
		for _, f := range files {
			isSelected := c.Selects == nil || c.Selects(f.Name)
			if isSelected && ctx.Err() == nil {
				problems = append(problems, c.checkFile(d, part, f)...)
			}
		}
	}
	return problems, nil
}

func (c *SeriesCheck) checkFile(d *Directory, part int, f manifestEntry) (problems []Problem) {
	info, err := os.Stat(d.pathOf(f.Name))
	if err != nil {
		return []Problem{{File: f.Name, Reason: causeOf(err).Error()}}
	}
	for _, earlier := range c.results[f] {
		if os.SameFile(info, earlier.info) {
			return earlier.problems
		}
	}
	if corruption := d.verifyFile(part, f); corruption != nil {
		problems = corruption.Problems
	}
	c.results[f] = append(c.results[f], fileResult{info, problems})
	return problems
}

// listSnapshotPaths returns the directories of a series that have the name of a snapshot, sorted by name.
func listSnapshotPaths(series string) (paths []string, err error) {
	entries, err := os.ReadDir(series)
	for _, e := range entries {
		if e.IsDir() && snapshotName.MatchString(e.Name()) {
			paths = append(paths, filepath.Join(series, e.Name()))
		}
	}
	return paths, err
}
