package backup

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
)

// This file rebuilds the list of a backup directory's files, if both copies of the manifest are lost or if release
// 0.2.0 wrote the backup (formats 1 and 2). Each part needs a chain of files, from its newest change file back to the
// file with all of its keys. A file's name holds the update that wrote it and the update that it follows
// (directory.go).

// errWrongTime marks a file that is probably from another backup of the same cluster. A clock that
// was set back has the same effect, so Iterator.AllowStale overrides it.
var errWrongTime = errors.New("its time does not fit this backup; if a clock was wrong, --allow-stale uses it")

// foundFile is a file in a directory whose manifest has no file list.
type foundFile struct {
	fileName
	name   string
	header *Header
	err    error // why it cannot be used
}

// seemsOlderThan reports whether f has an earlier time than a file that it should follow. Only formats
// 1 and 2 need this check.
func (f *foundFile) seemsOlderThan(base *foundFile) bool {
	if f.err != nil || base.err != nil {
		return false
	}
	return base.header.ID == 0 && f.header.StartedAt < base.header.StartedAt
}

// reconstructManifest builds the file list from file names and headers. old is a manifest in format
// 1 or 2, which has no list, or nil if the manifest is lost. Without a matching manifest, the
// identity that most files have wins. An identity is the cluster, key prefix, number of parts and backup ID.
func (d *Directory) reconstructManifest(old *Manifest, names []string) {
	all, votes := make([]foundFile, len(names)), map[identity]int{}
	var backup identity
	for i, name := range names {
		f := &all[i]
		f.fileName, f.name = parseName(name), name
		f.header, f.err = d.readHeader(name)
		if f.err != nil {
			continue
		}
		id := f.header.identity()
		votes[id]++
		if votes[id] > votes[backup] {
			backup = id
		}
	}
	if old != nil {
		if id := (identity{old.Cluster, string(old.Prefix), old.Parts, 0}); votes[id] > 0 || len(votes) == 0 {
			backup = id
		} else {
			d.addProblem(manifestName, errors.New("corrupt, or from another backup: no file matches it"))
			old = nil
		}
	}
	m := &d.Manifest
	if old != nil {
		*m = *old
	} else {
		*m = Manifest{
			Cluster: backup.cluster, Parts: backup.parts, Prefix: []byte(backup.prefix), ID: backup.backup,
			Update: lastUpdate(names), Reconstructed: true, NewestUpdates: make([]int, max(0, backup.parts)),
		}
		if backup.backup != 0 {
			m.Settings = &Settings{ManifestLost: true}
		}
	}
	byPart := map[int][]foundFile{}
	for _, f := range all {
		if f.err == nil {
			f.err = m.checkFound(&f, backup)
		}
		if f.err == nil && f.header.AuthRequired && m.Settings != nil {
			m.Settings.AuthRequired = true
		}
		if f.update <= m.Update {
			byPart[f.part] = append(byPart[f.part], f)
		}
	}
	m.Files = nil
	for part, newest := range m.NewestUpdates {
		m.Files = append(m.Files, m.buildChain(part, newest, byPart[part]))
	}
	m.NewestUpdates = nil
}

// checkFound returns an error if a file's header shows that it is misplaced. Files in formats 1 and
// 2 have no ID, so only their time distinguishes two backups of one cluster.
func (m *Manifest) checkFound(f *foundFile, backup identity) error {
	switch h := f.header; {
	case h.identity() != backup:
		return errForeign
	case h.Part != f.part:
		return fmt.Errorf("contains part %d instead of part %d", h.Part, f.part)
	case h.ID != 0 && h.Name != f.name:
		return errForeign
	// The file was started after the backup had ended, or before the update that is supposed to have written it.
	case m.Complete && h.StartedAt > m.EndedAt, f.update == m.Update && h.StartedAt < m.StartedAt:
		return errWrongTime
	}
	return nil
}

// buildChain orders a part's files, from that of the update want back to the one that holds the full part.
// It marks missing and unusable files with entries that have a Problem.
func (m *Manifest) buildChain(part, want int, files []foundFile) (chain []manifestEntry) {
	rank := func(f foundFile) int { // within an update: usable before unusable, full part before changes
		if f.err != nil {
			return 2
		}
		return min(f.after, 1)
	}
	slices.SortFunc(files, func(a, b foundFile) int { return cmp.Or(b.update-a.update, rank(a)-rank(b)) })
	if !m.Complete && len(files) > 0 { // an interrupted update did not record its files
		want = max(want, files[0].update)
	}
	var newer *foundFile
	for i := range files {
		f := &files[i]
		if f.update > want {
			continue
		}
		if f.update < want {
			chain = append(chain, missingFile(part, want))
			newer = nil
		}
		if newer != nil && newer.seemsOlderThan(f) {
			chain[len(chain)-1].Problem = errWrongTime.Error()
		}
		entry := manifestEntry{Name: f.name}
		if f.err != nil {
			entry.Problem = f.err.Error()
		} else {
			entry.ID = f.header.ID
		}
		chain = append(chain, entry)
		if f.after == 0 { // The file follows no update, so it holds the full part
			return chain
		}
		want = min(f.after, f.update-1)
		newer = f
	}
	if want > 0 || len(chain) > 0 {
		chain = append(chain, missingFile(part, want))
	}
	return chain
}

// missingFile returns a placeholder for a file of which only the part and the update are known.
func missingFile(part, update int) manifestEntry {
	name := fileName{part: part, update: update}.String()
	if update > 1 {
		name += fmt.Sprintf(" or change-%05d.%05d.*", part, update)
	}
	return manifestEntry{Name: name, Problem: errMissing.Error()}
}
