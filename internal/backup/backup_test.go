package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

func init() { fsync = func(*os.File) error { return nil } }

// fakeCluster has 16 parts, each one bucket of 8 slices. Its keys are numbered, and hashOf spreads
// the numbers over the hash space.
type fakeCluster struct {
	id       string
	settings *Settings
	keys     map[uint64]kv.Listed // by hash
	// failAfter returns the number of the key at which a response fails, or 0 for no failure.
	failAfter func() int
	// oneSlice makes each response fail after one slice.
	oneSlice bool
	// ignoresFingerprints makes a response report all keys as changed, as a node of release 0.7.0 does.
	ignoresFingerprints func() bool
	requests            int
}

const parts = 16

func newCluster(n int) *fakeCluster {
	c := &fakeCluster{id: "a", keys: map[uint64]kv.Listed{}}
	for i := range n {
		c.set(i, fmt.Sprint("value ", i))
	}
	return c
}

func hashOf(i int) uint64 { return uint64(i+1) * 0x9e3779b97f4a7c15 }

func (c *fakeCluster) set(i int, value string) {
	k := kv.Listed{Key: fmt.Append(nil, "key", i), Hash: hashOf(i), Item: kv.Item{Value: []byte(value), Flags: uint32(i), Expiry: int64(i) * 1000}, Size: len(value)}
	if i%7 == 0 {
		k.Siblings = []kv.Item{{Value: []byte("another"), Flags: 1}, {Value: []byte{}}}
	}
	c.keys[k.Hash] = k
}

// writeResponse serves a request as a node would.
func (c *fakeCluster) writeResponse(q *Request, w io.Writer) error {
	c.requests++
	const width, slice = 1 << 60, 1 << 57
	first := uint64(q.Part) * width
	hashes := slices.Sorted(maps.Keys(c.keys))
	out, err := NewWriter(w, &Header{Format: Format, Cluster: c.id, Part: q.Part, Parts: parts})
	if err != nil {
		return err
	}
	left := -1
	if c.failAfter != nil {
		left = c.failAfter()
	}
	sendsAll := c.ignoresFingerprints != nil && c.ignoresFingerprints()
	for i := range 8 {
		r := Range{first + uint64(i)*slice, first + uint64(i+1)*slice - 1}
		if r.Last < q.FirstHash || (!sendsAll && c.matches(q, r)) {
			continue
		}
		if err := out.WriteRange(Range{max(r.First, q.FirstHash), r.Last}); err != nil {
			return err
		}
		for _, h := range hashes {
			k := c.keys[h]
			if h < max(r.First, q.FirstHash) || h > r.Last || !bytes.HasPrefix(k.Key, q.Prefix) {
				continue
			}
			if left--; left == 0 {
				return out.CloseWithError(errors.New("a node has died"))
			}
			if err := out.WriteKey(&k); err != nil {
				return err
			}
		}
		if i == 7 {
			break
		}
		if err := out.WriteProgress(r.Last + 1); err != nil {
			return err
		}
		if c.oneSlice {
			return out.CloseWithError(errors.New("a node has died"))
		}
	}
	return out.Close(1)
}

// matches reports whether a request has the fingerprints of exactly the keys in a range.
func (c *fakeCluster) matches(q *Request, r Range) bool {
	var want []Fingerprint
	for _, h := range slices.Sorted(maps.Keys(c.keys)) {
		if k := c.keys[h]; r.Contains(h) && bytes.HasPrefix(k.Key, q.Prefix) {
			want = append(want, newFingerprint(&k))
		}
	}
	got := slices.DeleteFunc(slices.Clone(q.Fingerprints), func(f Fingerprint) bool { return !r.Contains(f.Hash) })
	return slices.Equal(got, want)
}

func (c *fakeCluster) source() *Source {
	return &Source{Cluster: c.id, Parts: parts, Nodes: []string{"a", "b"}, RetryTimeout: time.Hour, Send: func(_ context.Context, _ string, q *Request) (io.ReadCloser, error) {
		path, body, err := q.Encode()
		if err != nil {
			return nil, err
		}
		u, err := url.Parse(path)
		if err != nil {
			return nil, err
		}
		decoded, err := DecodeRequest(u.Query(), bytes.NewReader(body))
		if err != nil {
			return nil, err
		}
		var b bytes.Buffer
		err = c.writeResponse(&decoded, &b)
		return io.NopCloser(&b), err
	}}
}

func (c *fakeCluster) mustBackUp(t *testing.T, path string) (keys int64) {
	t.Helper()
	keys, err := c.backUp(t.Context(), path, "")
	if err != nil {
		t.Fatal(err)
	}
	return keys
}

func (c *fakeCluster) backUp(ctx context.Context, path, prefix string) (keys int64, err error) {
	d, err := Open(path, true)
	if err != nil {
		return 0, err
	}
	r := &Updater{Source: c.source(), Dir: d, Prefix: []byte(prefix), Settings: c.settings, Workers: 1}
	err = r.Update(ctx)
	_, _, keys, _ = r.Progress()
	return keys, errors.Join(err, d.Close())
}

func mustReadAll(t *testing.T, c *Iterator) map[uint64]kv.Listed {
	t.Helper()
	out := map[uint64]kv.Listed{}
	for {
		k, err := c.Next()
		if errors.Is(err, io.EOF) {
			return out
		}
		if err != nil {
			t.Fatal(err)
		}
		if _, twice := out[k.Hash]; twice {
			t.Errorf("%s was returned twice", k.Key)
		}
		out[k.Hash] = *k
	}
}

func (c *fakeCluster) checkBackup(t *testing.T, path string) {
	t.Helper()
	d, err := Open(path, false)
	if err != nil {
		t.Fatal(err)
	}
	all := d.NewIterator()
	if got := mustReadAll(t, all); !reflect.DeepEqual(got, c.keys) {
		for h, k := range c.keys {
			if !reflect.DeepEqual(got[h], k) {
				t.Fatalf("%d keys, want %d: %+v, want %+v", len(got), len(c.keys), got[h], k)
			}
		}
		t.Errorf("%d keys, want %d", len(got), len(c.keys))
	}
}

// Changed keys replace exactly their older versions, even if nodes fail or updates are interrupted.
func TestUpdateDespiteFailures(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	synctest.Test(t, func(t *testing.T) {
		for seed := range testenv.ByTier[uint64](1, 4) {
			c, path, rng := newCluster(600), t.TempDir(), rand.New(rand.NewPCG(seed, 1))
			c.mustBackUp(t, path)
			for range testenv.Reduce(12, 3) {
				for range rng.IntN(50) {
					if i := rng.IntN(700); rng.IntN(3) == 0 {
						delete(c.keys, hashOf(i))
					} else {
						c.set(i, fmt.Sprint(rng.Uint32()))
					}
				}
				ctx, stop := context.WithCancel(t.Context())
				last := c.requests + rng.IntN(3*parts)
				c.failAfter = func() int {
					if c.requests == last {
						stop()
					}
					return rng.IntN(2) * rng.IntN(4)
				}
				if _, err := c.backUp(ctx, path, ""); err != nil && ctx.Err() == nil {
					t.Fatal(err)
				}
				c.failAfter = nil
				c.mustBackUp(t, path)
				c.checkBackup(t, path)
				stop()
			}
		}
	})
}

// An interrupted update leaves a usable backup. The next update resumes it and includes later changes.
func TestInterruptedUpdateResumes(t *testing.T) {
	c, path := newCluster(1000), t.TempDir()
	c.mustBackUp(t, path)
	for i := range 1000 {
		c.set(i, "changed")
	}
	ctx, stop := context.WithCancel(t.Context())
	c.failAfter = func() int {
		if c.requests == parts+8 {
			stop()
			return 20
		}
		return 0
	}
	if _, err := c.backUp(ctx, path, ""); !errors.Is(err, context.Canceled) {
		t.Fatal(err)
	}
	d, err := Open(path, false)
	if err != nil {
		t.Fatal(err)
	}
	all := d.NewIterator()
	if got := mustReadAll(t, all); len(got) != 1000 {
		t.Errorf("%d keys", len(got))
	}
	early := 0 // a key in a part that was read before the interruption
	for hashOf(early)>>60 != 0 {
		early++
	}
	c.set(early, "changed later")
	if n := c.mustBackUp(t, path); n > 1000*(parts-7)/parts+100 {
		t.Errorf("%d keys read again", n)
	}
	c.checkBackup(t, path)
}

// When a node fails, the next one resumes after the last key received.
func TestFailoverResumesAfterLastKey(t *testing.T) {
	c, path := newCluster(1000), t.TempDir()
	c.failAfter = func() int { return 40 }
	if n := c.mustBackUp(t, path); n != 1000 {
		t.Errorf("%d keys read", n)
	}
	c.checkBackup(t, path)
	var b bytes.Buffer
	if err := c.source().WriteStream(t.Context(), &b, nil, nil); err != nil {
		t.Fatal(err)
	}
	if got := mustReadAll(t, NewStreamIterator("stream", bytes.NewReader(b.Bytes()))); !reflect.DeepEqual(got, c.keys) {
		t.Errorf("%d keys in the stream", len(got))
	}
	for _, n := range []int{0, 1, 100, b.Len() / 2, b.Len() - 1} {
		all := NewStreamIterator("stream", bytes.NewReader(b.Bytes()[:n]))
		for {
			if _, err := all.Next(); errors.Is(err, io.EOF) {
				t.Errorf("got no error for a stream truncated to %d bytes", n)
			} else if err == nil {
				continue
			}
			break
		}
	}
}

// A range that a failed node has started must not delete the keys that the next node finds unchanged.
func TestFailoverKeepsRestOfStartedRange(t *testing.T) {
	c, path := newCluster(1000), t.TempDir()
	c.mustBackUp(t, path)
	c.ignoresFingerprints = func() bool { return c.requests%2 == 1 }
	c.failAfter = func() int { return 30 * (c.requests % 2) }
	c.mustBackUp(t, path)
	c.checkBackup(t, path)
}

// A failover resumes from the last progress frame, even if few or no keys have the prefix.
func TestFailoverResumesFromProgress(t *testing.T) {
	c, path := newCluster(1000), t.TempDir()
	c.oneSlice = true
	for _, want := range []int{11, 0} {
		if _, err := c.backUp(t.Context(), path, "key99"); err != nil {
			t.Fatal(err)
		}
		d, err := Open(path, false)
		if err != nil {
			t.Fatal(err)
		}
		all := d.NewIterator()
		if got := mustReadAll(t, all); len(got) != want {
			t.Errorf("%d keys, want %d", len(got), want)
		}
		for i := range 1000 {
			delete(c.keys, hashOf(i))
		}
	}
}

// A node of another cluster may respond at a known address. Its data must not be used.
func TestNodeOfAnotherClusterIsIgnored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, other := newCluster(300), newCluster(400)
		other.id = "b"
		s := c.source()
		sendOwn, sendOther := s.Send, other.source().Send
		s.Send = func(ctx context.Context, node string, q *Request) (io.ReadCloser, error) {
			if node == "b" {
				return sendOther(ctx, node, q)
			}
			return sendOwn(ctx, node, q)
		}
		var b bytes.Buffer
		if err := s.WriteStream(t.Context(), &b, nil, nil); err != nil {
			t.Fatal(err)
		}
		if got := mustReadAll(t, NewStreamIterator("stream", &b)); !reflect.DeepEqual(got, c.keys) {
			t.Errorf("%d keys, want %d", len(got), len(c.keys))
		}
	})
}

func TestUnsuitableDirectoriesAreRejected(t *testing.T) {
	c, path := newCluster(10), t.TempDir()
	c.mustBackUp(t, path)
	if _, err := c.backUp(t.Context(), path, "key1"); err == nil || !strings.Contains(err.Error(), "another directory") {
		t.Error(err)
	}
	c.id = "b"
	if _, err := c.backUp(t.Context(), path, ""); err == nil || !strings.Contains(err.Error(), "another cluster") {
		t.Error(err)
	}
	full := t.TempDir()
	if err := os.WriteFile(filepath.Join(full, "letter"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := Open(full, true); err == nil || !strings.Contains(err.Error(), "other files") {
		t.Error(err)
	}
	empty := t.TempDir()
	if err := os.WriteFile(filepath.Join(empty, manifestName+tempSuffix), nil, 0o600); err != nil { // as a crash leaves it
		t.Fatal(err)
	}
	c.mustBackUp(t, empty)
	d, err := Open(path, true)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := Open(path, true); err == nil || !strings.Contains(err.Error(), "another backup") {
		t.Error(err)
	}
	if err := d.Close(); err != nil {
		t.Error(err)
	}
}

// Other parts are downloaded while one waits for fsync.
func TestPartsAreReadWhileOthersAreSynced(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		before := fsync
		defer func() { fsync = before }()
		unblock, requests := make(chan struct{}), 0
		fsync = func(f *os.File) error {
			if strings.Contains(f.Name(), "part-") {
				<-unblock
			}
			return nil
		}
		c := newCluster(500)
		from := c.source()
		send := from.Send
		from.Send = func(ctx context.Context, node string, q *Request) (io.ReadCloser, error) {
			if requests++; requests == 5 {
				close(unblock)
			}
			return send(ctx, node, q)
		}
		path := filepath.Join(t.TempDir(), "backup")
		to, err := Open(path, true)
		if err != nil {
			t.Fatal(err)
		}
		if err := errors.Join((&Updater{Source: from, Dir: to, Workers: 1}).Update(t.Context()), to.Close()); err != nil {
			t.Fatal(err)
		}
		c.checkBackup(t, path)
	})
}

func FuzzReader(f *testing.F) {
	c := newCluster(30)
	for part := range 3 {
		var b bytes.Buffer
		if err := c.writeResponse(&Request{Part: part}, &b); err != nil {
			f.Fatal(err)
		}
		f.Add(b.Bytes())
	}
	var b bytes.Buffer
	w, err := NewWriter(&b, &Header{Format: Format})
	if err == nil {
		err = errors.Join(writeChange(w, &kv.Listed{Hash: 1, Key: []byte("a")}, true), writeChange(w, &kv.Listed{Hash: 2, Key: []byte("b")}, false), w.Close(0))
	}
	if err != nil {
		f.Fatal(err)
	}
	f.Add(b.Bytes())
	f.Fuzz(func(_ *testing.T, file []byte) {
		r, err := NewReader(bytes.NewReader(file))
		for err == nil {
			_, err = r.Next()
		}
		readAll(NewStreamIterator("stream", bytes.NewReader(file)))
		_, _ = DecodeRequest(url.Values{"part": {"0"}}, bytes.NewReader(file)) // It must not panic
	})
}

// A node of release 0.7.0 sends all keys. The update still writes only the changes, and counts them.
func TestUpdateWritesOnlyNewKeys(t *testing.T) {
	c, path := newCluster(1000), t.TempDir()
	c.mustBackUp(t, path)
	before := snapshot(t, path)
	c.ignoresFingerprints = func() bool { return true }
	for i := range 3 {
		c.set(1000+i, "new")
	}
	d, err := Open(path, true)
	if err != nil {
		t.Fatal(err)
	}
	run := &Updater{Source: c.source(), Dir: d, Workers: 1}
	if err := errors.Join(run.Update(t.Context()), d.Close()); err != nil {
		t.Fatal(err)
	}
	c.checkBackup(t, path)
	if got, want := run.KeyCounts(), (KeyCounts{Previous: 1000, Total: 1003, Changed: 3}); got != want {
		t.Errorf("got %+v, want %+v", got, want)
	}
	written := 0
	for name, data := range snapshot(t, path) {
		if before[name] == nil {
			written += len(data)
		}
	}
	if written > 3*400 {
		t.Errorf("the update has written %d bytes for three new keys", written)
	}
}

// Backups and nodes of earlier releases have frames that the Writer does not produce.
func TestEarlierKeyFramesAreRead(t *testing.T) {
	const (
		key    = "\x01\x00\x00\x00\x00\x00\x00\x00" + "\x01a" // Hash and name
		unique = "\x05\x00\x00\x00\x00\x00\x00\x00"
		// One value, with its flags, expiration time and length.
		values = "\x01" + "\x02\x00\x00\x00" + "\x03\x00\x00\x00\x00\x00\x00\x00" + "\x01v"
	)
	for _, test := range []struct {
		kind byte
		body string
		cas  uint64
	}{{'K', key + values, 0}, {'T', key + values, 0}, {'V', key + unique + values, 5}} {
		var b bytes.Buffer
		w, err := NewWriter(&b, &Header{Format: Format})
		must(t, err, w.WriteRange(Range{0, 9}), w.writeFrame(test.kind, []byte(test.body)))
		r, err := NewReader(&b)
		must(t, err)
		got, err := r.Next()
		item := kv.Item{Value: []byte("v"), Flags: 2, Expiry: 3, CAS: test.cas}
		if want := (&kv.Listed{Hash: 1, Key: []byte("a"), Item: item, Size: 1}); !reflect.DeepEqual(got, want) {
			t.Errorf("%c: got %+v, %v, want %+v", test.kind, got, err, want)
		}
	}
}

func TestRateLimiter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, size := range []int{100, 10_000, 1_000_000} {
			p, start := &RateLimiter{Rate: 1_000_000}, time.Now()
			for range 3_000_000 / size {
				p.Wait(size)
				time.Sleep(time.Duration(size) * 100) // a tenth of the time that the rate allows
			}
			if took := time.Since(start).Seconds(); took < 2.8 || took > 3.2 {
				t.Errorf("3 MB in pieces of %d take %.2f s", size, took)
			}
		}
	})
}

// Updates merge their change files, so that neither a directory nor the time to restore it grows without limit.
func TestRepeatedUpdatesKeepFewFiles(t *testing.T) {
	c, path := newCluster(1), t.TempDir()
	for i := range maxChanges + 3 {
		c.set(0, fmt.Sprint("value ", i))
		c.mustBackUp(t, path)
	}
	c.checkBackup(t, path)
	if files := len(snapshot(t, path)); files > parts+maxChanges+len([]string{manifestName, mirrorName}) {
		t.Errorf("the directory has %d files", files)
	}
}
