package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
)

// Updater creates or updates a backup directory.
type Updater struct {
	*Source
	Dir    *Directory
	Prefix []byte
	// Settings must have been read before the update.
	Settings *Settings
	// ReadSettings, if set, replaces Settings after the last key was read.
	ReadSettings func(context.Context) (*Settings, error)
	// PinsBeforeLoss makes an update pin the earlier backup if it finds a [Loss], and list those in Losses.
	PinsBeforeLoss bool
	Losses         []*Loss
	// Workers is the number of parts that are read concurrently. More may be waiting for fsync.
	Workers int
	// Repaired has the problems that the update has found in the directory and fixed. Unrepaired has those of the parts
	// that it left unchanged, because their corrupt files may hold the last copy of the keys in a Gap. Read both only
	// after Update.
	Repaired, Unrepaired []Problem

	done, keys, bytes atomic.Int64

	startedAt  int64               // Unix milliseconds
	firstEpoch uint32              // see Manifest.FirstEpoch
	slots      chan struct{}       // a semaphore for the Workers parts that may write at once
	hasGaps    [maxParts]bool      // by part
	counts     [maxParts]KeyCounts // by part

	lossCounters []*lossCounter

	manifestMu sync.Mutex // guards the following, and the manifest and the problems while parts are read
	dirty      bool       // the manifest has unsaved changes
	obsolete   []string   // files to delete once the saved manifest does not list them
}

// Progress returns how many of the parts are done, and the keys and bytes read from the cluster.
func (u *Updater) Progress() (done, parts, keys, bytes int64) {
	return u.done.Load(), int64(u.Parts), u.keys.Load(), u.bytes.Load()
}

// KeyCounts compares the directory's keys with those that it had before. Call it after Update.
func (u *Updater) KeyCounts() (sum KeyCounts) {
	for _, c := range u.counts {
		sum.Previous += c.Previous
		sum.Total += c.Total
		sum.Changed += c.Changed
		sum.Removed += c.Removed
	}
	return sum
}

const (
	// maxSyncing is how many parts may be in progress in addition to Workers, so that downloads continue while
	// finished files wait for fsync. Concurrent fsyncs take about as long as one.
	maxSyncing = 16
	// checkpointInterval is how often the manifest is saved, and so how much work a crash loses.
	checkpointInterval = time.Second
)

// errUnchanged abandons a change file that would be empty.
var errUnchanged = errors.New("nothing has changed")

// Update compares every part with the cluster, and stores the differences. The package comment lists the steps.
// After an error, a restore finds the backup as it was, or as a successful update would have left it.
//
// Gaps are not errors. The caller must check Source.Gaps.
func (u *Updater) Update(ctx context.Context) error {
	if err := u.startUpdate(); err != nil {
		return err
	}
	if err := errors.Join(u.updateParts(ctx), u.saveCheckpoint()); err != nil {
		return err
	}
	if err := u.refreshSettings(ctx); err != nil {
		return err
	}
	return u.finishUpdate()
}

// startUpdate records a new update in the manifest, so that its number is never used again.
func (u *Updater) startUpdate() error {
	d, m := u.Dir, &u.Dir.Manifest
	switch {
	case m.Parts < 1:
		*m = Manifest{Cluster: u.Cluster, Parts: u.Parts, Prefix: u.Prefix, Files: make([][]manifestEntry, u.Parts)}
	case m.Cluster != u.Cluster || m.Parts != u.Parts:
		return &MismatchError{fmt.Sprintf("%s contains a backup of another cluster (%s), and this cluster is %s. A restore into a new cluster does not keep the cluster ID",
			d.path, m.Cluster, u.Cluster)}
	case len(m.Prefix) == 0 && len(u.Prefix) > 0:
		return &MismatchError{fmt.Sprintf("%s contains a backup of all keys, not of prefix %q", d.path, u.Prefix)}
	case string(m.Prefix) != string(u.Prefix):
		return &MismatchError{fmt.Sprintf("%s contains a backup of prefix %q only", d.path, m.Prefix)}
	}
	names, err := d.listFiles()
	if err != nil {
		return err
	}
	if m.ID == 0 {
		m.ID = newID()
	}
	m.Format = newestFormat
	for i := range d.saved {
		m.Update = max(m.Update, d.saved[i].Manifest.Update)
	}
	m.Update = max(m.Update, lastUpdate(names)) + 1
	u.startLossCounters()
	u.startedAt, u.firstEpoch = time.Now().UnixMilli(), u.Settings.confirmedEpoch()
	if m.Staged == nil {
		m.Staged = make([][]manifestEntry, m.Parts)
	}
	if countPartsWithoutFiles(m.Files) == m.Parts { // A new backup lists its parts before the commit; see stagePart
		u.describeUpdate(m)
		m.FirstEpoch = u.firstEpoch
	}
	u.Repaired = append(u.Repaired, d.problems...)
	d.problems = nil
	return d.saveManifest()
}

// MismatchError reports that the directory holds a backup of another cluster or prefix.
type MismatchError struct{ reason string }

func (e *MismatchError) Error() string { return e.reason + "; choose another directory" }

func (u *Updater) updateParts(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	u.slots = make(chan struct{}, u.Workers)
	finished := make(chan struct{})
	go func() {
		defer close(finished)
		wait.ForEachIndex(u.Parts, u.Workers+maxSyncing, func(part int) {
			if ctx.Err() != nil {
				return
			}
			if err := u.updatePart(ctx, part); err != nil {
				stop(err)
				return
			}
			u.countLosses(part)
			u.done.Add(1)
		})
	}()
	for !wait.Receive(finished, checkpointInterval) {
		if err := u.saveCheckpoint(); err != nil {
			stop(err)
		}
	}
	return context.Cause(ctx)
}

// saveCheckpoint saves the manifest, and then deletes the files that it no longer lists.
func (u *Updater) saveCheckpoint() error {
	u.manifestMu.Lock()
	defer u.manifestMu.Unlock()
	if !u.dirty {
		return nil
	}
	if err := u.Dir.saveManifest(); err != nil {
		return err
	}
	obsolete := u.Dir.Manifest.unlistedFiles(u.obsolete)
	u.dirty, u.obsolete = false, nil
	return u.Dir.removeUnlessRead(obsolete)
}

// stagePart sets the files that a part will have after the commit. Without files, the part stays as it is. The next
// saveCheckpoint saves that.
func (u *Updater) stagePart(part int, files []manifestEntry) {
	u.manifestMu.Lock()
	defer u.manifestMu.Unlock()
	m := &u.Dir.Manifest
	u.markObsolete(m.Staged[part])
	m.Staged[part] = files
	u.dirty = true
	// A part without committed files gets them at once, so that an interrupted first update leaves some keys to
	// restore. The last such part waits for the commit, so that a restore of the unfinished backup reports it missing.
	if len(m.Files[part]) == 0 && countPartsWithoutFiles(m.Files) > 1 {
		m.Files[part] = files
	}
}

// markObsolete schedules files for deletion, unless the next manifest lists them. A corrupt manifest may have any
// name, so it accepts only those of parts.
func (u *Updater) markObsolete(files []manifestEntry) {
	for _, f := range files {
		if partName.MatchString(f.Name) {
			u.obsolete = append(u.obsolete, f.Name)
		}
	}
}

func countPartsWithoutFiles(parts [][]manifestEntry) (n int) {
	for _, files := range parts {
		if len(files) == 0 {
			n++
		}
	}
	return n
}

// updatePart stages the current state of one part, as far as the cluster allows.
func (u *Updater) updatePart(ctx context.Context, part int) error {
	committed, newest := u.Dir.Manifest.Files[part], u.Dir.Manifest.Staged[part] // only this goroutine changes them
	if len(newest) == 0 {
		newest = committed
	}
	err := u.writeChanges(ctx, part, newest)
	if errors.Is(err, errMustRewrite) || errors.Is(err, errHasGaps) {
		// The keys of a Gap must come from the committed files. An interrupted update may have staged its files after
		// a change of the hash tags, which moves keys to other parts (ErrKeysMoved).
		return u.rewritePart(ctx, part, committed)
	}
	return err
}

// countLosses compares a part that updatePart has finished with the earlier backups.
func (u *Updater) countLosses(part int) {
	files := u.Dir.Manifest.Staged[part]
	if len(files) == 0 {
		files = u.Dir.Manifest.Files[part]
	}
	for _, c := range u.lossCounters {
		c.countPart(part, u.Dir, files, time.Now().Add(u.ClockOffset).UnixMilli())
	}
}

// writeChanges fetches the changes of a part into a change file, unless nothing differs.
func (u *Updater) writeChanges(ctx context.Context, part int, existing []manifestEntry) error {
	if len(existing) == 0 {
		return errMustRewrite
	}
	name := fileName{part: part, update: u.Dir.Manifest.Update, after: parseName(existing[0].Name).update}
	changes := changeWriter{progress: &partProgress{updater: u}}
	f, file, err := u.writeDraft(name, func(out *Writer) error {
		stored, err := u.Dir.openScanner(part, existing)
		defer stored.close()
		if err != nil {
			return err
		}
		changes.out = out
		err = changes.compare(ctx, u.Source, Request{Part: part, Prefix: u.Prefix}, stored)
		// hasRange means that the draft records a change. hidesKeys means that one of the part's files, including the
		// draft, replaces a key of an older one.
		if err == nil && !changes.hasRange && !changes.hidesKeys {
			return errUnchanged
		}
		return err
	})
	u.counts[part] = changes.counts
	switch {
	case errors.Is(err, errUnchanged):
		return nil
	case err != nil:
		changes.progress.undo()
		return err
	}
	withDraft := append([]manifestEntry{{Name: f.Name + tempSuffix, ID: f.ID}}, existing...)
	isTooLong, err := u.Dir.needsMerge(withDraft)
	switch {
	case err != nil:
		return errors.Join(err, file.discard())
	case isTooLong || changes.hidesKeys: // A deleted or replaced value must not stay in an older file
		merged, err := u.mergeFiles(part, withDraft)
		if err == nil {
			u.stagePart(part, []manifestEntry{merged})
		}
		return errors.Join(err, file.discard())
	}
	if err := file.publish(); err != nil {
		return err
	}
	u.stagePart(part, append([]manifestEntry{f}, existing...))
	return nil
}

// writeFile creates a file with a new ID.
func (u *Updater) writeFile(name fileName, fill func(*Writer) error) (manifestEntry, error) {
	f, file, err := u.writeDraft(name, fill)
	if err != nil {
		return f, err
	}
	return f, file.publish()
}

// writeDraft is writeFile for a file that may not be needed.
func (u *Updater) writeDraft(name fileName, fill func(*Writer) error) (manifestEntry, draft, error) {
	f := manifestEntry{Name: name.String(), ID: newID()}
	file, err := u.Dir.createDraft(f.Name, u.slots, func(w io.Writer) error {
		out, err := NewWriter(w, &Header{
			Format:       newestFormat,
			Cluster:      u.Cluster,
			Part:         name.part,
			Parts:        u.Parts,
			Prefix:       u.Prefix,
			StartedAt:    time.Now().UnixMilli(),
			BackupID:     u.Dir.Manifest.ID,
			ID:           f.ID,
			Name:         f.Name,
			AuthRequired: u.Settings.authRequired(),
		})
		if err == nil {
			err = fill(out)
		}
		if err != nil {
			return err
		}
		return out.Close(time.Now().UnixMilli())
	})
	return f, file, err
}

// mergeFiles writes the current keys of a part's files as one full part.
func (u *Updater) mergeFiles(part int, files []manifestEntry) (manifestEntry, error) {
	return u.writeFile(fileName{part: part, update: u.Dir.Manifest.Update}, func(out *Writer) error {
		stored, err := u.Dir.openScanner(part, files)
		defer stored.close()
		if err != nil {
			return err
		}
		if err := out.WriteRange(partRange(part, u.Parts)); err != nil {
			return err
		}
		for {
			k, err := stored.next()
			if errors.Is(err, io.EOF) {
				return nil
			}
			if err == nil {
				err = out.WriteKey(k)
			}
			if err != nil {
				return err
			}
		}
	})
}

// partProgress adds the keys that one attempt has read to the Updater's progress.
type partProgress struct {
	updater     *Updater
	keys, bytes int64
}

func (p *partProgress) addKey(k *kv.Listed) {
	size := int64(len(k.Key) + len(k.Item.Value))
	p.keys++
	p.bytes += size
	p.updater.keys.Add(1)
	p.updater.bytes.Add(size)
}

// undo keeps the keys of an abandoned attempt from being counted twice.
func (p *partProgress) undo() {
	p.updater.keys.Add(-p.keys)
	p.updater.bytes.Add(-p.bytes)
}
