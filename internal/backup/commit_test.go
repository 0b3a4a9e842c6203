package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"unkai/internal/test/testenv"
)

// crashRecorder collects the states in which a crash or a power loss can leave a directory. It takes them at each
// fsync and each request. A power loss undoes any subset of the creations, renames and removals since the last fsync
// of the directory, and loses the end of each file that has had no fsync.
type crashRecorder struct {
	path string

	mu      sync.Mutex
	rng     *rand.Rand
	durable files // At the last fsync of the directory
	synced  files // The content of each new file at its fsync
	crashes []files
}

func (r *crashRecorder) record(synced *os.File) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	now := files{}
	entries, err := os.ReadDir(r.path)
	for _, e := range entries {
		if data, err := os.ReadFile(filepath.Join(r.path, e.Name())); err == nil { // Workers rename files concurrently
			now[e.Name()] = data
		}
	}
	r.crashes = append(r.crashes, now, r.losePower(now))
	switch {
	case synced == nil:
	case synced.Name() == r.path:
		r.durable = now
	default:
		name := filepath.Base(synced.Name())
		r.synced[strings.TrimSuffix(name, tempSuffix)] = now[name]
	}
	return err
}

func (r *crashRecorder) losePower(now files) files {
	left := maps.Clone(r.durable)
	for _, name := range slices.Compact(slices.Sorted(slices.Values(append(now.names(), left.names()...)))) {
		data, exists := now[name]
		switch {
		case r.rng.IntN(2) == 0:
		case !exists:
			delete(left, name)
		case bytes.Equal(data, r.synced[name]) || bytes.Equal(data, r.durable[name]):
			left[name] = data
		default:
			left[name] = data[:len(data)/2]
		}
	}
	return left
}

// convertingCluster is a fakeCluster whose keys can move to other parts, and whose buckets can be lost.
type convertingCluster struct {
	*fakeCluster
	lost []Gap
	// lostKeys has the names of the keys that were in those buckets.
	lostKeys map[string]bool
}

// convert turns hash tags on or off for a third of the keys.
func (c *convertingCluster) convert() {
	hashTags := !c.settings.Namespaces[0].HashTags
	c.settings = &Settings{Namespaces: []Namespace{{HashTags: hashTags}}}
	for _, k := range slices.Collect(maps.Values(c.keys)) {
		if k.Item.Flags%3 == 0 {
			delete(c.keys, k.Hash)
			k.Hash = ^k.Hash
			c.keys[k.Hash] = k
		}
	}
}

func (c *convertingCluster) loseBucket(bucket int) {
	hashes := BucketRange(bucket, parts)
	c.lost = append(c.lost, Gap{First: hashes.First, Last: hashes.Last, Bucket: bucket, Cause: GapLost})
	for hash, k := range c.keys {
		if hashes.Contains(hash) {
			c.lostKeys[string(k.Key)] = true
			delete(c.keys, hash)
		}
	}
}

func (c *convertingCluster) changeKeys(rng *rand.Rand) {
	for _, hash := range slices.Sorted(maps.Keys(c.keys)) {
		switch k := c.keys[hash]; rng.IntN(30) {
		case 0:
			delete(c.keys, hash)
		case 1, 2:
			k.Item.Value = fmt.Append(nil, rng.Uint64())
			c.keys[hash] = k
		}
	}
}

func (c *convertingCluster) values() map[string]string {
	values := map[string]string{}
	for _, k := range c.keys {
		values[string(k.Key)] = string(k.Item.Value)
	}
	return values
}

// runRecorded runs an update that is stopped at one of its requests, unless it has fewer.
func (c *convertingCluster) runRecorded(t *testing.T, r *crashRecorder, stopAt int) error {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	u := &Updater{Source: c.source(), Dir: mustOpen(t, r.path, true), Settings: c.settings, Workers: 1}
	u.DataLoss = c.lost
	send, failure := u.Send, fault{at: stopAt}
	u.Send = func(ctx context.Context, node string, q *Request) (io.ReadCloser, error) {
		if failure.next() != nil {
			stop()
		}
		if err := errors.Join(ctx.Err(), r.record(nil)); err != nil {
			return nil, err
		}
		return send(ctx, node, q)
	}
	replaceFsync(t, r.record)
	return errors.Join(u.Update(ctx), u.Dir.Close())
}

// restoreValues returns the values of a directory, which must be intact and have each key once.
func restoreValues(t *testing.T, path string) map[string]string {
	t.Helper()
	it, values := openIterator(t, path), map[string]string{}
	it.OnGap = func(*Gap) {}
	for k, err := it.Next(); !errors.Is(err, io.EOF); k, err = it.Next() {
		must(t, err)
		if _, isRepeated := values[string(k.Key)]; isRepeated {
			t.Fatalf("the backup has %s twice", k.Key)
		}
		values[string(k.Key)] = string(k.Item.Value)
	}
	must(t, it.Close())
	return values
}

// At every moment, a directory has each key that both its last complete update and the cluster have. That includes the
// keys that the cluster has lost and not yet given up.
func TestBackupIsRestorableAtEveryMoment(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.BySize[uint64](3, 9, 60) {
		synctest.Test(t, func(t *testing.T) {
			rng, path, scratch := rand.New(rand.NewPCG(seed, 2)), t.TempDir(), t.TempDir()
			c := &convertingCluster{fakeCluster: newCluster(100), lostKeys: map[string]bool{}}
			c.settings = &Settings{Namespaces: make([]Namespace, 1)}
			c.mustBackUp(t, path)
			lastComplete := c.values()
			for run := range 6 {
				c.changeKeys(rng)
				if len(c.lost) == 0 && rng.IntN(3) > 0 {
					c.convert()
				}
				switch rng.IntN(3) {
				case 0:
					c.loseBucket(rng.IntN(parts))
				case 1: // The operator acknowledges the loss
					c.lost, c.lostKeys = nil, map[string]bool{}
				}
				before, current := restoreValues(t, path), c.values()
				r := &crashRecorder{path: path, rng: rand.New(rand.NewPCG(seed, 3)), durable: snapshot(t, path),
					synced: files{}}
				err := c.runRecorded(t, r, 1+rng.IntN(2*parts))
				after := restoreValues(t, path)
				for _, crash := range append(r.crashes, snapshot(t, path)) {
					got := restoreValues(t, crash.overwrite(t, scratch))
					for key := range lastComplete {
						if got[key] == "" && (current[key] != "" || c.lostKeys[key]) {
							t.Fatalf("seed %d, run %d: the backup lacks %s", seed, run, key)
						}
					}
					if !maps.Equal(got, before) && (err != nil || !maps.Equal(got, after)) {
						t.Fatalf("seed %d, run %d: the backup is neither old nor new (%v)", seed, run, err)
					}
				}
				if err == nil && len(c.lost) == 0 {
					lastComplete = current
					if !maps.Equal(after, current) {
						t.Fatalf("seed %d, run %d: the backup differs from the cluster", seed, run)
					}
				}
			}
		})
	}
}
