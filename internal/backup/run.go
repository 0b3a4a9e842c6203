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
)

// Updater creates or updates a backup directory.
type Updater struct {
	*Source
	Dir      *Directory
	Prefix   []byte
	Settings *Settings
	// Workers is the number of parts that are read at once. More may be waiting for fsync.
	Workers int

	done, parts, keys, bytes atomic.Int64

	ranged   atomic.Bool // a range with digests was read
	verified bool        // an earlier pass has checked all files
	slots    chan struct{}

	mu       sync.Mutex // guards the following, and the manifest while parts are read
	dirty    bool       // the manifest has unsaved changes
	obsolete []string   // files to delete once the manifest is saved
	repaired []Problem
}

// Progress returns how many of the parts are done, and the keys and bytes read from the cluster.
func (r *Updater) Progress() (done, parts, keys, bytes int64) {
	return r.done.Load(), r.parts.Load(), r.keys.Load(), r.bytes.Load()
}

// Repaired returns the damage that the run found in the directory and replaced.
func (r *Updater) Repaired() []Problem {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.repaired)
}

const (
	// syncing is how many parts may wait for fsync at once, which takes about as long as one.
	syncing = 16
	// checkpointInterval is how often the manifest is saved, and so how much work a crash loses.
	checkpointInterval = time.Second
)

// errUnchanged abandons a change file that would be empty.
var errUnchanged = errors.New("nothing has changed")

// Update runs Do, and runs it again if whole ranges were read. A key that was written after its
// range's digest was taken, and is purged before the next run, leaves that digest unchanged. The
// backup would keep such a key forever without the second pass. Ranges without digests are reread
// by every run.
func (r *Updater) Update(ctx context.Context) error {
	err := r.UpdateOnce(ctx)
	if err != nil || !r.ranged.Load() {
		return err
	}
	keys, bytes := r.keys.Load(), r.bytes.Load()
	r.done.Store(0)
	err = r.UpdateOnce(ctx)
	r.keys.Store(keys) // do not count keys twice
	r.bytes.Store(bytes)
	return err
}

// UpdateOnce updates every part, including those that an interrupted run has read.
func (r *Updater) UpdateOnce(ctx context.Context) error {
	if err := r.begin(); err != nil {
		return err
	}
	if err := errors.Join(r.updateParts(ctx), r.checkpoint()); err != nil {
		return err
	}
	d := r.Dir
	r.verified = true
	d.Manifest.Complete, d.Manifest.Reconstructed, d.Manifest.EndedAt = true, false, time.Now().UnixMilli()
	if err := d.save(); err != nil {
		return err
	}
	names, err := d.list()
	return errors.Join(err, d.remove(d.Manifest.unlisted(names)))
}

// begin records a new run in the manifest, so that its number is never used again.
func (r *Updater) begin() error {
	d, m := r.Dir, &r.Dir.Manifest
	switch {
	case m.Parts < 1:
		*m = Manifest{Cluster: r.Cluster, Parts: r.Parts, Prefix: r.Prefix, Files: make([][]file, r.Parts)}
	case m.Cluster != r.Cluster || m.Parts != r.Parts:
		return &MismatchError{fmt.Sprintf("%s contains a backup of another cluster (%q)", d.path, m.Cluster)}
	case len(m.Prefix) == 0 && len(r.Prefix) > 0:
		return &MismatchError{fmt.Sprintf("%s contains a backup of all keys, not of prefix %q", d.path, r.Prefix)}
	case string(m.Prefix) != string(r.Prefix):
		return &MismatchError{fmt.Sprintf("%s contains a backup of prefix %q only", d.path, m.Prefix)}
	}
	names, err := d.list()
	if err != nil {
		return err
	}
	if m.ID == 0 {
		m.ID = newID()
	}
	m.Format, m.Settings, m.Run = storedFormat, r.Settings, max(m.Run, lastRun(names))+1
	m.Complete, m.StartedAt, m.EndedAt = false, time.Now().UnixMilli(), 0
	r.repaired, d.problems = append(r.repaired, d.problems...), nil
	r.parts.Store(int64(m.Parts))
	return d.save()
}

// MismatchError reports that the directory holds a backup of another cluster or prefix.
type MismatchError struct{ what string }

func (e *MismatchError) Error() string { return e.what + "; choose another directory" }

func (r *Updater) updateParts(ctx context.Context) error {
	ctx, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	r.slots = make(chan struct{}, r.Workers)
	todo := make(chan int, r.Parts)
	for part := range r.Parts {
		todo <- part
	}
	close(todo)
	var workers sync.WaitGroup
	for range r.Workers + syncing {
		workers.Go(func() {
			for part := range todo {
				if ctx.Err() != nil {
					return
				}
				if err := r.updatePart(ctx, part); err != nil {
					stop(err)
					return
				}
				r.done.Add(1)
			}
		})
	}
	finished := make(chan struct{})
	go func() {
		workers.Wait()
		close(finished)
	}()
	for {
		select {
		case <-finished:
			return context.Cause(ctx)
		case <-time.After(checkpointInterval):
			if err := r.checkpoint(); err != nil {
				stop(err)
			}
		}
	}
}

// checkpoint saves the manifest, and then deletes the files that it no longer lists.
func (r *Updater) checkpoint() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.dirty {
		return nil
	}
	if err := r.Dir.save(); err != nil {
		return err
	}
	obsolete := r.obsolete
	r.dirty, r.obsolete = false, nil
	return r.Dir.remove(obsolete)
}

// commit replaces a part's files in the manifest.
func (r *Updater) commit(part int, files, obsolete []file) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.Dir.Manifest.Files[part], r.dirty = files, true
	for _, f := range obsolete {
		if partName.MatchString(f.Name) && f.Name != files[0].Name {
			r.obsolete = append(r.obsolete, f.Name)
		}
	}
}

// updatePart reads a part's changes, or the whole part if its files cannot be trusted.
func (r *Updater) updatePart(ctx context.Context, part int) error {
	have, run := r.Dir.Manifest.Files[part], r.Dir.Manifest.Run // only this goroutine changes them
	if !r.verify(ctx, part, have) {
		f, err := r.download(ctx, fileName{part: part, run: run}, Request{Part: part})
		if err == nil {
			r.commit(part, []file{f}, have)
		}
		return err
	}
	since, err := r.Dir.readSums(have[0].Name)
	if err != nil {
		return fmt.Errorf("%s: %w", r.Dir.join(have[0].Name), err)
	}
	after := parseName(have[0].Name).run
	f, err := r.download(ctx, fileName{part, run, after}, Request{Part: part, PrevDigests: since, BackupID: ID{PrevRun: uint32(after)}})
	if errors.Is(err, errUnchanged) {
		return nil
	}
	if err != nil {
		return err
	}
	all := append([]file{f}, have...)
	r.commit(part, all, nil)
	if merge, err := r.Dir.needsMerge(all); !merge {
		return err
	}
	if f, err = r.merge(fileName{part: part, run: run}, all); err == nil {
		r.commit(part, []file{f}, all)
	}
	return err
}

// verify reads a part's files, and reports whether an incremental update may build on them.
// Files in older formats never qualify: earlier releases could lose keys without changing the
// digests.
func (r *Updater) verify(ctx context.Context, part int, files []file) bool {
	if r.verified {
		return true
	}
	ok := len(files) > 0 && !r.Dir.Manifest.Reconstructed
	for _, f := range files {
		if f.ID == 0 && f.Problem == "" || ctx.Err() != nil {
			ok = false
		} else if damage := r.Dir.verifyFile(part, f); damage != nil {
			ok = false
			r.mu.Lock()
			r.repaired = append(r.repaired, damage.Problems...)
			r.mu.Unlock()
		}
	}
	return ok
}

// writeFile creates a file with a new ID.
func (r *Updater) writeFile(name fileName, fill func(*Writer) error) (file, error) {
	f := file{Name: name.String(), ID: newID()}
	return f, r.Dir.create(f.Name, r.slots, func(w io.Writer) error {
		out, err := NewWriter(w, &Header{
			Format: storedFormat, Cluster: r.Cluster, Part: name.part, Parts: r.Parts, Prefix: r.Prefix, StartedAt: time.Now().UnixMilli(),
			BackupID: r.Dir.Manifest.ID, ID: f.ID, Name: f.Name, AuthRequired: r.Settings.authRequired(),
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

// download writes the cluster's response to a file.
func (r *Updater) download(ctx context.Context, name fileName, q Request) (file, error) {
	q.Prefix, q.BackupID.ID, q.BackupID.Run = r.Prefix, r.Dir.Manifest.ID, uint32(name.run)
	return r.writeFile(name, func(out *Writer) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		t := &counted{Writer: out, run: r, since: q.PrevDigests}
		if err := r.FetchPart(ctx, q, t); err != nil {
			return err
		}
		if !t.changed {
			return errUnchanged
		}
		return nil
	})
}

// merge writes the contents of a part's files to one file.
func (r *Updater) merge(name fileName, files []file) (file, error) {
	sums, err := r.Dir.readSums(files[0].Name)
	if err != nil {
		return file{}, fmt.Errorf("%s: %w", r.Dir.join(files[0].Name), err)
	}
	from := r.Dir.partContents(name.part, files)
	defer func() { _ = from.Close() }() // only read
	return r.writeFile(name, func(out *Writer) error {
		for i := range sums {
			if err := out.WriteDigests(&sums[i]); err != nil {
				return err
			}
		}
		if err := out.WriteRange(partRange(name.part, r.Parts)); err != nil {
			return err
		}
		for {
			k, err := from.Next()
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

// counted counts what is written.
type counted struct {
	*Writer
	run     *Updater
	since   []Digests
	summed  bool
	changed bool
}

// WriteDigests records digests that changed even if no key with the prefix did. Otherwise the next run
// would scan the same ranges again.
func (c *counted) WriteDigests(s *Digests) error {
	c.summed = c.summed || len(s.Values) > 0
	c.changed = c.changed || !slices.ContainsFunc(c.since, func(o Digests) bool {
		return o.Range == s.Range && o.FenceEpoch == s.FenceEpoch && slices.Equal(o.Values, s.Values)
	})
	return c.Writer.WriteDigests(s)
}

func (c *counted) WriteRange(x Range) error {
	c.changed = true
	if c.summed {
		c.run.ranged.Store(true)
	}
	return c.Writer.WriteRange(x)
}

func (c *counted) WriteKey(k *unkai.Listed) error {
	c.count(k)
	return c.Writer.WriteKey(k)
}

func (c *counted) WriteChange(k *unkai.Listed, gone bool) error {
	c.changed = true
	if !gone {
		c.count(k)
	}
	return c.Writer.WriteChange(k, gone)
}

func (c *counted) count(k *unkai.Listed) {
	c.run.keys.Add(1)
	c.run.bytes.Add(int64(len(k.Key) + len(k.Item.Value)))
}
