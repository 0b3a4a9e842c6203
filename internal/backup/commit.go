package backup

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"
)

// This file ends an update. One save of the manifest switches all parts and the settings, because a key can move to
// another part between two updates (Settings.HasSameLayout). A mix of both updates could lack that key, or have it
// twice.

// ErrKeysMoved means that an update with Gaps was not committed. A Gap keeps the earlier keys of its own hashes, which
// do not include the keys that have moved there.
var ErrKeysMoved = errors.New("--hash-tags has changed since the last backup, so an incomplete one cannot replace it")

// refreshSettings makes the settings as fresh as the keys. It fails if keys may have moved during the update.
func (u *Updater) refreshSettings(ctx context.Context) error {
	if u.ReadSettings == nil {
		return nil
	}
	fresh, err := u.ReadSettings(ctx)
	if err != nil {
		return err
	}
	if !fresh.HasSameLayout(u.Settings) {
		return errors.New("--hash-tags of a namespace has changed during the run")
	}
	hasNewFlush := !maps.Equal(fresh.flushes(), u.Settings.flushes())
	u.Settings = fresh
	// The update counts which of the vanished keys a flush has covered, so a new flush needs a new count.
	if hasNewFlush {
		u.recountLosses()
	}
	return nil
}

// finishUpdate commits the staged files, or discards them if the backup would lose keys that it must keep.
func (u *Updater) finishUpdate() error {
	hasGaps := slices.Contains(u.hasGaps[:], true)
	if hasGaps && !u.Settings.HasSameLayout(u.Dir.Manifest.Settings) {
		return errors.Join(ErrKeysMoved, u.clearStaged())
	}
	// If too many keys have vanished, this pins the earlier backup. The manifest carries smaller losses over to the
	// next update (Shrinkage), because each update may see only a part of a long delete.
	carried, err := u.pinBeforeLosses()
	if err != nil {
		return errors.Join(err, u.clearStaged())
	}
	u.Dir.Manifest.Shrinkage = carried
	return u.commit(!hasGaps)
}

// commit replaces each part's files with its staged ones, and saves the manifest, which is the commit point.
// isComplete means that no part has a gap.
func (u *Updater) commit(isComplete bool) error {
	d, m := u.Dir, &u.Dir.Manifest
	for part, files := range m.Staged {
		if len(files) > 0 {
			u.markObsolete(m.Files[part])
			m.Files[part] = files
		}
	}
	u.describeUpdate(m)
	m.Complete = isComplete
	if isComplete {
		m.FirstEpoch = u.firstEpoch
	}
	m.CommittedUpdate = m.Update
	m.Reconstructed = false
	m.Keys = u.KeyCounts().Total
	m.EndedAt = time.Now().UnixMilli()
	if err := u.clearStaged(); err != nil { // It saves the manifest
		return err
	}
	if !isComplete {
		return nil // The unlisted files stay, because they may hold the keys of a gap
	}
	names, err := d.listFiles()
	return errors.Join(err, d.removeUnlessRead(m.unlistedFiles(names)))
}

// describeUpdate records this update's start and settings in the manifest. It leaves the update incomplete, as a new
// backup needs before its first commit. commit then sets Complete.
func (u *Updater) describeUpdate(m *Manifest) {
	if m.Complete {
		m.LastCompleteAt = m.StartedAt
	}
	m.Complete = false
	m.StartedAt = u.startedAt
	m.EndedAt = 0
	m.Settings = u.Settings
	m.LacksSettings = !u.Settings.IsWhole()
}

// clearStaged saves the manifest without an update in progress, and deletes the files that it no longer lists.
func (u *Updater) clearStaged() error {
	m := &u.Dir.Manifest
	u.markObsolete(slices.Concat(m.Staged...))
	m.Staged = nil
	u.dirty = true
	return u.saveCheckpoint()
}
