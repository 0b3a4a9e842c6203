package backup

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/base/wait"
)

// update runs u on a directory.
func update(t *testing.T, u *Updater, path string) error {
	t.Helper()
	u.Dir, u.Workers = mustOpen(t, path, true), max(1, u.Workers)
	return errors.Join(u.Update(t.Context()), u.Dir.Close())
}

func TestUpdateRejectsBackupOfOtherSource(t *testing.T) {
	path := t.TempDir()
	for _, test := range []struct {
		cluster             string
		parts               int
		stored, wanted, err string
	}{
		{"a", 1, "p", "p", ""},
		{"b", 1, "", "", "another cluster"},
		{"a", 2, "", "", "another cluster"},
		{"a", 1, "", "p", "all keys, not of prefix"},
		{"a", 1, "p", "", `prefix "p" only`},
		{"a", 1, "p", "q", `prefix "p" only`},
	} {
		f, m := newBackup()
		m.Prefix = []byte(test.stored)
		f.setManifest(m)
		u := &Updater{Source: newScriptedSource(""), Prefix: []byte(test.wanted)}
		u.Cluster, u.Parts = test.cluster, test.parts
		err := update(t, u, f.overwrite(t, path))
		isChanged := !bytes.Equal(snapshot(t, path)[manifestName], f[manifestName])
		if !hasText(err, test.err) || errors.As(err, new(*MismatchError)) == isChanged {
			t.Errorf("%+v: got %v, and changed is %t", test, err, isChanged)
		}
	}
}

// A failed update changes only the update number and the format, which never go back.
func TestManifestRecordsRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, want := newBackup("0..max 1:a=1")
		f["part-00000.00007"] = nil
		path := f.write(t)
		for i, response := range []string{"error", "error", "", "error"} {
			time.Sleep(time.Second)
			u := &Updater{Source: newScriptedSource(response), Settings: &Settings{MayBeOutdated: i == 2}}
			err := update(t, u, path)
			isCommitted := response == ""
			if now := time.Now().UnixMilli(); isCommitted {
				want.LastCompleteAt, want.StartedAt, want.EndedAt = want.StartedAt, now, now
			}
			m := mustOpen(t, path, false).Manifest
			hasTimes := m.StartedAt == want.StartedAt && m.EndedAt == want.EndedAt &&
				m.LastCompleteAt == want.LastCompleteAt
			isRight := m.ID == 1 && m.Update == 8+i && m.Format == newestFormat && m.Complete &&
				m.IsWhole() == (i < 2)
			if !isRight || !hasTimes || (err == nil) != isCommitted || (m.Staged == nil) != isCommitted {
				t.Errorf("run %d: got %v and %+v", i, err, m)
			}
		}
	})
}

// The update in the next tests writes a change file, merges it, and deletes both earlier files.
const (
	keysBefore = "1:a=old 2:b=old"
	keysAfter  = "1:a=new 3:c=new"
)

// durableState follows the fsyncs in a directory. A power failure may undo any change since its last fsync.
type durableState struct {
	t       *testing.T
	path    string
	entries files // At the last fsync of the directory
	synced  files // The content of each new file at its fsync
}

func (s *durableState) sync(f *os.File) error {
	now := s.check()
	if f.Name() == s.path {
		s.entries = now
	} else {
		name := filepath.Base(f.Name())
		s.synced[strings.TrimSuffix(name, tempSuffix)] = now[name]
	}
	return nil
}

func (s *durableState) check() (now files) {
	now = snapshot(s.t, s.path)
	for name, data := range now {
		isDurable := bytes.Equal(data, s.entries[name]) || bytes.Equal(data, s.synced[name])
		if !isDurable && !strings.HasSuffix(name, tempSuffix) {
			s.t.Errorf("%s has its name before its fsync", name)
		}
	}
	if !bytes.Equal(now[mirrorName], s.entries[mirrorName]) && !bytes.Equal(now[mirrorName], s.entries[manifestName]) {
		s.t.Error("the mirror may get ahead of the manifest")
	}
	for _, text := range [][]byte{now[manifestName], now[mirrorName], s.entries[manifestName], s.entries[mirrorName]} {
		var m Manifest
		if err := json.Unmarshal(text, &m); err != nil {
			s.t.Error(err)
		}
		for _, f := range slices.Concat(slices.Concat(m.Files, m.Staged)...) {
			if now[f.Name] == nil || s.entries[f.Name] == nil {
				s.t.Errorf("a manifest may list %s without that file", f.Name)
			}
		}
	}
	return now
}

func TestUpdateSurvivesPowerFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newBackup("0..max " + keysBefore)
		state := &durableState{t: t, path: f.write(t), entries: f, synced: files{}}
		replaceFsync(t, state.sync)
		must(t, update(t, &Updater{Source: newScriptedSource("0..max " + keysAfter)}, state.path))
		if now := state.check(); len(now) != 3 || !bytes.Equal(now[mirrorName], state.entries[mirrorName]) {
			t.Errorf("the run ends with %q, or before its manifest is durable", now.names())
		}
	})
}

func TestUpdateReturnsEachFsyncError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f, _ := newBackup("0..max " + keysBefore)
		path := t.TempDir()
		failEachCall(t, func(failure *fault) error {
			replaceFsync(t, func(*os.File) error { return failure.next() })
			err := update(t, &Updater{Source: newScriptedSource("0..max " + keysAfter)}, f.overwrite(t, path))
			keys, corruption := listKeys(t, openIterator(t, path))
			isOld := keys == keysBefore && err != nil
			if !isOld && keys != keysAfter || len(corruption.Problems) > 0 {
				t.Errorf("fsync %d: got %q and the problems %q", failure.at, keys, corruption.Problems)
			}
			if left := listEntries(t, path); strings.Contains(left, tempSuffix) {
				t.Errorf("fsync %d: the directory has %q", failure.at, left)
			}
			checkAllClosed(t, path)
			return err
		})
	})
}

// newSlowUpdater returns an Updater for four empty parts. A node needs ten seconds for each, or fails for one.
func newSlowUpdater(workers, failingPart int) *Updater {
	u := &Updater{Source: newScriptedSource(""), Workers: workers}
	u.Parts = 4
	u.Send = func(ctx context.Context, _ string, q *Request) (io.ReadCloser, error) {
		if q.Part == failingPart {
			return nil, errors.Join(wait.Sleep(ctx, time.Second), errInjected)
		}
		return respond(""), wait.Sleep(ctx, 10*time.Second)
	}
	return u
}

// A crash loses only the parts since the last checkpoint.
func TestFinishedPartsAreSavedDuringRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, path, start := newSlowUpdater(2, -1), t.TempDir(), time.Now()
		result := make(chan error)
		u.Dir = mustOpen(t, path, true)
		go func() { result <- u.Update(t.Context()) }()
		synctest.Sleep(10*time.Second + 2*checkpointInterval)
		saved := slices.Concat(mustOpen(t, path, false).Manifest.Files...)
		if done, all, _, _ := u.Progress(); len(saved) != 2 || done != 2 || all != 4 {
			t.Errorf("%d of %d parts are done, and the manifest lists %v", done, all, saved)
		}
		must(t, <-result, u.Dir.Close())
		if took := time.Since(start); took != 20*time.Second {
			t.Errorf("two workers took %v", took)
		}
	})
}

func TestFirstErrorStopsRun(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		u, start := newSlowUpdater(4, 2), time.Now()
		err := update(t, u, t.TempDir())
		done, _, _, _ := u.Progress()
		if !errors.Is(err, errInjected) || done != 0 || time.Since(start) != time.Second {
			t.Errorf("a part fails: got %v after %v, with %d parts done", err, time.Since(start), done)
		}

		u, start = newSlowUpdater(2, -1), time.Now()
		replaceFsync(t, func(f *os.File) error {
			if time.Since(start) > 0 && strings.Contains(f.Name(), manifestName) {
				return errInjected
			}
			return nil
		})
		if err := update(t, u, t.TempDir()); !errors.Is(err, errInjected) || time.Since(start) > 15*time.Second {
			t.Errorf("a checkpoint fails: got %v after %v", err, time.Since(start))
		}
	})
}

func TestCanceledRunSendsNoRequest(t *testing.T) {
	ctx, cancel := context.WithCancelCause(t.Context())
	cancel(errInjected)
	u := &Updater{Source: newScriptedSource(""), Dir: mustOpen(t, t.TempDir(), true), Workers: 1}
	err := errors.Join(u.Update(ctx), u.Dir.Close())
	if done, _, _, _ := u.Progress(); !errors.Is(err, errInjected) || done != 0 || u.Dir.Manifest.Complete {
		t.Errorf("got %v, with %d parts done", err, done)
	}
}

// A corrupt manifest may list any name, including that of the new file.
func TestCommitDeletesOnlyReplacedParts(t *testing.T) {
	f, _ := newBackup("0..max", "1..1")
	f["letter"] = nil
	u := &Updater{Dir: mustOpen(t, f.write(t), false)}
	u.Dir.Manifest.Files[0] = []manifestEntry{{Name: "letter"}, {Name: firstFile}, {Name: secondFile}}
	u.Dir.Manifest.Staged = [][]manifestEntry{{{Name: firstFile}}}
	must(t, u.commit(false))
	if left := listEntries(t, u.Dir.path); left != "backup.copy.json backup.json letter "+firstFile {
		t.Errorf("the directory has %q", left)
	}
}

// Checkpoints and the caller's progress display run while the parts are written.
func TestUpdaterIsSafeForConcurrentUse(t *testing.T) {
	for _, response := range []string{"0..max", "0..max unavailable/10..19"} {
		f, _ := newBackup("0..max 1:a=1 cut")
		u := &Updater{Source: newScriptedSource(response), Dir: mustOpen(t, f.write(t), true), Workers: 1}
		must(t, u.startUpdate())
		var callers sync.WaitGroup
		var isDone atomic.Bool
		callers.Go(func() {
			for !isDone.Load() {
				_ = u.saveCheckpoint() // Only its accesses matter
				runtime.Gosched()
			}
		})
		err := u.updateParts(t.Context())
		problems := slices.Concat(u.Repaired, u.Unrepaired)
		isDone.Store(true)
		callers.Wait()
		must(t, err, u.Dir.Close())
		if !matchesProblems(problems, "truncated") {
			t.Errorf("got the problems %q", problems)
		}
	}
}

func TestPartsAreStagedConcurrently(t *testing.T) {
	u := &Updater{Dir: &Directory{Manifest: Manifest{Files: make([][]manifestEntry, 8)}}}
	u.Dir.Manifest.Staged = slices.Repeat([][]manifestEntry{{{Name: firstFile}}}, 8)
	var workers sync.WaitGroup
	for part := range u.Dir.Manifest.Files {
		workers.Go(func() { u.stagePart(part, []manifestEntry{{Name: secondFile}}) })
	}
	if workers.Wait(); len(u.obsolete) != 8 {
		t.Errorf("%d of 8 files are to be deleted", len(u.obsolete))
	}
}
