package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// errWrongTime marks a file that is probably from another backup of the same cluster. A clock that
// was set back has the same effect, so Contents.AllowStale overrides it.
var errWrongTime = errors.New("its time does not fit this backup; if a clock was wrong, --allow-stale uses it")

// found is a file in a directory that has no file list.
type found struct {
	fileName
	name string
	head *Header
	err  error // why it cannot be used
}

// reconstruct builds the file list from file names and heads. The argument is a manifest in
// format 1 or 2, which has no list, or nil if the manifest is lost.
func (d *Directory) reconstruct(old *Manifest, names []string) {
	all, votes := make([]found, len(names)), map[identity]int{}
	var backup identity
	for i, name := range names {
		f := &all[i]
		f.fileName, f.name = parseName(name), name
		if f.head, f.err = d.readHead(name); f.err != nil {
			continue
		}
		id := f.head.identity()
		if votes[id]++; votes[id] > votes[backup] {
			backup = id
		}
	}
	if old != nil {
		if id := (identity{old.Cluster, string(old.Prefix), old.Parts, 0}); votes[id] > 0 || len(votes) == 0 {
			backup = id
		} else {
			d.report(manifestName, errors.New("corrupt, or from another backup: no file matches it"))
			old = nil
		}
	}
	m := &d.Manifest
	if old != nil {
		*m = *old
	} else {
		*m = Manifest{
			Cluster: backup.cluster, Parts: backup.parts, Prefix: []byte(backup.prefix), ID: backup.backup,
			Run: lastRun(names), Reconstructed: true, NewestRuns: make([]int, max(0, backup.parts)),
		}
		if backup.backup != 0 {
			m.Settings = &Settings{ManifestLost: true}
		}
	}
	byPart := map[int][]found{}
	for _, f := range all {
		if f.err == nil {
			f.err = m.checkFound(&f, backup)
		}
		if f.err == nil && f.head.AuthRequired && m.Settings != nil {
			m.Settings.AuthRequired = true
		}
		if f.run <= m.Run {
			byPart[f.part] = append(byPart[f.part], f)
		}
	}
	m.Files = nil
	for part, newest := range m.NewestRuns {
		m.Files = append(m.Files, m.chain(part, newest, byPart[part]))
	}
	m.NewestRuns = nil
}

// checkFound returns an error if a file's head shows that it is misplaced. Files in formats 1 and
// 2 have no ID, so only their time distinguishes two backups of one cluster.
func (m *Manifest) checkFound(f *found, backup identity) error {
	switch h := f.head; {
	case h.identity() != backup:
		return errForeign
	case h.Part != f.part:
		return fmt.Errorf("contains part %d instead of part %d", h.Part, f.part)
	case h.ID != 0 && h.Name != f.name:
		return errForeign
	case m.Complete && h.StartedAt > m.EndedAt, f.run == m.Run && h.StartedAt < m.StartedAt:
		return errWrongTime
	}
	return nil
}

// chain orders a part's files, from the newest back to the one that holds the whole part.
// It marks gaps with entries that have a Fault.
func (m *Manifest) chain(part, want int, files []found) (chain []file) {
	rank := func(f found) int { // among files of one run: usable before unusable, whole before changes
		if f.err != nil {
			return 2
		}
		return min(f.after, 1)
	}
	slices.SortFunc(files, func(a, b found) int { return cmp.Or(b.run-a.run, rank(a)-rank(b)) })
	if !m.Complete && len(files) > 0 { // an interrupted run did not record its files
		want = max(want, files[0].run)
	}
	var newer *found
	for i := range files {
		f := &files[i]
		if f.run > want {
			continue
		}
		if f.run < want {
			chain, newer = append(chain, missingFile(part, want)), nil
		}
		if newer != nil && newer.err == nil && f.err == nil && f.head.ID == 0 && newer.head.StartedAt < f.head.StartedAt {
			chain[len(chain)-1].Problem = errWrongTime.Error()
		}
		entry := file{Name: f.name}
		if f.err != nil {
			entry.Problem = f.err.Error()
		} else {
			entry.ID = f.head.ID
		}
		if chain = append(chain, entry); f.after == 0 {
			return chain
		}
		want, newer = min(f.after, f.run-1), f
	}
	if want > 0 || len(chain) > 0 {
		chain = append(chain, missingFile(part, want))
	}
	return chain
}

// missingFile stands for a file of which only the part and the run are known.
func missingFile(part, run int) file {
	name := fileName{part: part, run: run}.String()
	if run > 1 {
		name += fmt.Sprintf(" or change-%05d.%05d.*", part, run)
	}
	return file{Name: name, Problem: errMissing.Error()}
}
