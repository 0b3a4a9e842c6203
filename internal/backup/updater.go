package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/base/wait"
)

// This file runs a backup into a directory. A run updates each part, which holds the keys of one range of
// hashes. It sends the digests of the stored part to a node, and stores the keys that differ as a change
// file. doc.go describes the steps and their invariants. partial.go handles the gaps, which are keys that
// the cluster cannot supply.
//
// Digests summarize the keys of a bucket, so that a later run can find the ranges that have changed. The manifest
// lists a part's files newest first: its change files, and then one full part with all keys.

// Updater creates or updates a backup directory.
type Updater struct {
	*Source
	Dir      *Directory
	Prefix   []byte
	Settings *Settings
	// LacksSettings means that Settings is incomplete or may be outdated.
	LacksSettings bool
	// Workers is the number of parts that are read concurrently. More may be waiting for fsync.
	Workers int

	done, parts, keys, bytes atomic.Int64

	needsSecondPass atomic.Bool         // a range with digests was read
	verified        bool                // an earlier pass has checked all files
	slots           chan struct{}       // a semaphore for the Workers parts that may write at once
	hasGaps         [maxParts]bool      // by part
	counts          [maxParts]KeyCounts // by part

	mu         sync.Mutex // guards the following, and the manifest while parts are read
	dirty      bool       // the manifest has unsaved changes
	obsolete   []string   // files to delete once the manifest is saved
	repaired   []Problem  // see Repaired
	unrepaired []Problem
}

// Progress returns how many of the parts are done, and the keys and bytes read from the cluster.
func (u *Updater) Progress() (done, parts, keys, bytes int64) {
	return u.done.Load(), u.parts.Load(), u.keys.Load(), u.bytes.Load()
}

// Repaired returns the problems that the run found in the directory and fixed.
func (u *Updater) Repaired() []Problem {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.repaired)
}

// Unrepaired returns the problems of the parts that were left unchanged, because their corrupt files
// may hold the last copy of the keys in a gap.
func (u *Updater) Unrepaired() []Problem {
	u.mu.Lock()
	defer u.mu.Unlock()
	return slices.Clone(u.unrepaired)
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

// Update calls UpdateOnce, and calls it again if full ranges were read. The second pass fetches the keys
// that were created during the first.
//
// The stored digests must count every stored key. Otherwise they would match again after that key is deleted
// and purged, and the backup would keep the key. A node therefore omits the newer keys from the ranges that it has
// scanned. A retried response, and one of release 0.6.0 or earlier, can include them. The second pass then corrects
// the digests. docs/decisions/backup-and-import.md lists the remaining cases.
// Ranges without digests are reread by every run.
//
// Gaps are not errors. The caller must check Source.Gaps.
func (u *Updater) Update(ctx context.Context) error {
	err := u.UpdateOnce(ctx)
	if err != nil || !u.needsSecondPass.Load() {
		return err
	}
	keys, bytes := u.keys.Load(), u.bytes.Load()
	u.done.Store(0)
	err = u.UpdateOnce(ctx)
	u.keys.Store(keys) // do not count keys twice
	u.bytes.Store(bytes)
	return err
}

// UpdateOnce updates every part, including those that an interrupted run has read.
func (u *Updater) UpdateOnce(ctx context.Context) error {
	if err := u.startRun(); err != nil {
		return err
	}
	if err := errors.Join(u.updateParts(ctx), u.saveCheckpoint()); err != nil {
		return err
	}
	d := u.Dir
	u.verified = true
	d.Manifest.Complete = !slices.Contains(u.hasGaps[:], true)
	d.Manifest.Reconstructed = false
	d.Manifest.Keys = u.KeyCounts().Total
	d.Manifest.EndedAt = time.Now().UnixMilli()
	if err := d.saveManifest(); err != nil || !d.Manifest.Complete {
		return err // an unlisted file may hold keys of a gap
	}
	names, err := d.listFiles()
	return errors.Join(err, d.removeFiles(d.Manifest.unlistedFiles(names)))
}

// startRun records a new run in the manifest, so that its number is never used again.
func (u *Updater) startRun() error {
	d, m := u.Dir, &u.Dir.Manifest
	switch {
	case m.Parts < 1:
		*m = Manifest{Cluster: u.Cluster, Parts: u.Parts, Prefix: u.Prefix, Files: make([][]manifestEntry, u.Parts)}
	case m.Cluster != u.Cluster || m.Parts != u.Parts:
		return &MismatchError{fmt.Sprintf("%s contains a backup of another cluster (%s), and this cluster is %s. A restore into a new cluster does not keep the cluster ID", d.path, m.Cluster, u.Cluster)}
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
	m.Format = max(m.Format, u.chooseFormat())
	m.Settings = u.Settings
	m.Run = max(m.Run, lastRun(names)) + 1
	m.Complete = false
	m.StartedAt = time.Now().UnixMilli()
	m.EndedAt = 0
	m.LacksSettings = u.LacksSettings
	u.repaired = append(u.repaired, d.problems...)
	d.problems = nil
	u.parts.Store(int64(m.Parts))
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
			if err := u.updateAndCountPart(ctx, part); err != nil {
				stop(err)
				return
			}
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
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.dirty {
		return nil
	}
	if err := u.Dir.saveManifest(); err != nil {
		return err
	}
	obsolete := u.obsolete
	u.dirty, u.obsolete = false, nil
	return u.Dir.removeFiles(obsolete)
}

// commitPart sets a part's files in the manifest. The next saveCheckpoint saves that, and deletes the
// obsolete files.
// It schedules only names of full parts and change files for deletion, and never that of files[0].
func (u *Updater) commitPart(part int, files, obsolete []manifestEntry) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.Dir.Manifest.Files[part] = files
	u.dirty = true
	for _, f := range obsolete {
		if partName.MatchString(f.Name) && f.Name != files[0].Name {
			u.obsolete = append(u.obsolete, f.Name)
		}
	}
}

// updatePart brings one part up to date, as far as the cluster allows.
func (u *Updater) updatePart(ctx context.Context, part int) error {
	if u.hasGaps[part] { // it has no digests, and so needs no second pass
		return nil
	}
	existing := u.Dir.Manifest.Files[part] // only this goroutine changes them
	trusted, problems := u.verifyPart(ctx, part, existing)
	err := u.updateCompletePart(ctx, part, existing, trusted)
	replaced := err == nil
	if errors.Is(err, errHasGaps) {
		replaced, err = u.updatePartWithGaps(ctx, part, existing)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if replaced {
		u.repaired = append(u.repaired, problems...)
	} else {
		u.unrepaired = append(u.unrepaired, problems...)
	}
	return err
}

// updateCompletePart reads a part's changes, or the full part if its files are not trusted or have no
// digests. It returns errHasGaps and changes nothing if some keys are unavailable.
func (u *Updater) updateCompletePart(ctx context.Context, part int, existing []manifestEntry, trusted bool) (err error) {
	run := u.Dir.Manifest.Run
	var prevDigests []Digests
	if trusted {
		if prevDigests, err = u.Dir.readDigests(existing[0].Name); err != nil {
			return fmt.Errorf("%s: %w", u.Dir.pathOf(existing[0].Name), err)
		}
	}
	if len(prevDigests) == 0 {
		f, err := u.downloadPart(ctx, fileName{part: part, run: run}, Request{Part: part})
		if err == nil {
			u.commitPart(part, []manifestEntry{f}, existing)
		}
		return err
	}
	after := parseName(existing[0].Name).run
	f, err := u.downloadPart(ctx, fileName{part, run, after}, Request{Part: part, PrevDigests: prevDigests, BackupID: ID{PrevRun: uint32(after)}})
	if errors.Is(err, errUnchanged) {
		return nil
	}
	if err != nil {
		return err
	}
	all := append([]manifestEntry{f}, existing...)
	u.commitPart(part, all, nil)
	if merge, err := u.Dir.needsMerge(all); !merge {
		return err
	}
	if f, err = u.mergeFiles(fileName{part: part, run: run}, all); err == nil {
		u.commitPart(part, []manifestEntry{f}, all)
	}
	return err
}

// verifyPart reads a part's files, and reports whether an incremental update may build on them.
// Files in formats 1 and 2 never qualify: release 0.2.0 could lose keys without changing the digests.
// Neither do the files of a manifest that was lost and then reconstructed from file headers.
func (u *Updater) verifyPart(ctx context.Context, part int, files []manifestEntry) (ok bool, problems []Problem) {
	if u.verified {
		return true, nil
	}
	ok = len(files) > 0 && !u.Dir.Manifest.Reconstructed
	for _, f := range files {
		hasOldFormat := f.ID == 0 && f.Problem == ""
		if hasOldFormat || ctx.Err() != nil {
			ok = false
		} else if corruption := u.Dir.verifyFile(part, f); corruption != nil {
			ok = false
			problems = append(problems, corruption.Problems...)
		}
	}
	return ok, problems
}

// writeFile creates a file with a new ID.
func (u *Updater) writeFile(name fileName, fill func(*Writer) error) (manifestEntry, error) {
	f := manifestEntry{Name: name.String(), ID: newID()}
	return f, u.Dir.createFile(f.Name, u.slots, func(w io.Writer) error {
		out, err := NewWriter(w, &Header{
			Format: u.chooseFormat(), Cluster: u.Cluster, Part: name.part, Parts: u.Parts, Prefix: u.Prefix, StartedAt: time.Now().UnixMilli(),
			BackupID: u.Dir.Manifest.ID, ID: f.ID, Name: f.Name, AuthRequired: u.Settings.authRequired(),
		})
		if err == nil {
			err = fill(out)
		}
		if err != nil {
			return err
		}
		return out.Close(time.Now().UnixMilli())
	})
}

// downloadPart writes a node's response to a file. It returns errUnchanged or errHasGaps instead of
// creating a file that is empty or incomplete.
func (u *Updater) downloadPart(ctx context.Context, name fileName, q Request) (manifestEntry, error) {
	q.Prefix = u.Prefix
	// Replicas keep a change journal for each backup ID. It lists the keys that changed between PrevRun and
	// Run.
	q.BackupID.ID = u.Dir.Manifest.ID
	q.BackupID.Run = uint32(name.run)
	return u.writeFile(name, func(out *Writer) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		sink := &countingSink{Writer: out, updater: u, prevDigests: q.PrevDigests}
		if err := u.FetchPart(ctx, q, sink); err != nil {
			return err
		}
		if !sink.changed {
			return errUnchanged
		}
		return nil
	})
}

// mergeFiles writes the current keys of a part's files as one full part, with the newest digests.
func (u *Updater) mergeFiles(name fileName, files []manifestEntry) (manifestEntry, error) {
	digests, err := u.Dir.readDigests(files[0].Name)
	if err != nil {
		return manifestEntry{}, fmt.Errorf("%s: %w", u.Dir.pathOf(files[0].Name), err)
	}
	it := u.Dir.newPartIterator(name.part, files)
	defer func() { _ = it.Close() }() // only read
	return u.writeFile(name, func(out *Writer) error {
		for i := range digests {
			if err := out.WriteDigests(&digests[i]); err != nil {
				return err
			}
		}
		if err := out.WriteRange(partRange(name.part, u.Parts)); err != nil {
			return err
		}
		for {
			k, err := it.Next()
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

// countingSink updates the progress counters, and tracks whether the part has changed.
type countingSink struct {
	*Writer
	updater     *Updater
	prevDigests []Digests
	hasDigests  bool
	changed     bool
	keys        int64
	bytes       int64
}

// WriteDigests records digests that changed even if no key with the prefix did. Otherwise the next run
// would scan the same ranges again.
func (c *countingSink) WriteDigests(s *Digests) error {
	// Values is empty if a replica has not built its Merkle tree yet.
	c.hasDigests = c.hasDigests || len(s.Values) > 0
	c.changed = c.changed || !slices.ContainsFunc(c.prevDigests, func(o Digests) bool {
		// A flush or a change of consistency mode raises FenceEpoch, which invalidates earlier digests.
		return o.Range == s.Range && o.FenceEpoch == s.FenceEpoch && slices.Equal(o.Values, s.Values)
	})
	return c.Writer.WriteDigests(s)
}

func (c *countingSink) WriteRange(x Range) error {
	c.changed = true
	if c.hasDigests {
		c.updater.needsSecondPass.Store(true)
	}
	return c.Writer.WriteRange(x)
}

func (c *countingSink) WriteKey(k *unkai.Listed) error {
	c.countKey(k)
	return c.Writer.WriteKey(k)
}

func (c *countingSink) WriteChange(k *unkai.Listed, deleted bool) error {
	c.changed = true
	if !deleted {
		c.countKey(k)
	}
	return c.Writer.WriteChange(k, deleted)
}

// WriteGap rejects the gap. The part is read again, so its keys must not be counted twice.
func (c *countingSink) WriteGap(*Gap) error {
	c.updater.keys.Add(-c.keys)
	c.updater.bytes.Add(-c.bytes)
	return errHasGaps
}

func (c *countingSink) countKey(k *unkai.Listed) {
	c.keys++
	c.bytes += int64(len(k.Key) + len(k.Item.Value))
	c.updater.countKey(k)
}

func (u *Updater) countKey(k *unkai.Listed) {
	u.keys.Add(1)
	u.bytes.Add(int64(len(k.Key) + len(k.Item.Value)))
}
