package source_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
)

// This file tests single responses of a node, frame by frame.

const partBuckets = 4

// partCluster has keys only in the first part, which consists of four buckets.
type partCluster struct {
	*nodetest.Cluster
	damage
	t      *testing.T
	server *source.Server
	space  ring.Space
	keys   []kv.Listed // In hash order
	unique uint64      // A unique that the client has chosen makes the node compare the values
}

// newPartCluster stores three keys in each bucket.
func newPartCluster(t *testing.T) *partCluster {
	c := &partCluster{t: t, unique: 7}
	wrap := func(e store.Engine) store.Engine { return damagedEngine{e, &c.damage} }
	c.Cluster = nodetest.New(t, 3, 256*partBuckets, wrap)
	c.server, c.space = &source.Server{Lister: c.Nodes[0].Lister}, c.Topology.Load().Space()
	var counts [partBuckets]int
	for i := 0; len(c.keys) < 3*partBuckets; i++ {
		key := fmt.Append(nil, "k", i)
		if b := c.space.Bucket(c.space.Hash(key)); b < partBuckets && counts[b] < 3 {
			counts[b]++
			c.keys = append(c.keys, kv.Listed{Key: key, Hash: c.space.Hash(key)})
		}
	}
	slices.SortFunc(c.keys, func(a, b kv.Listed) int { return cmp.Compare(a.Hash, b.Hash) })
	for i := range c.keys {
		c.set(i, 10)
	}
	return c
}

func (c *partCluster) set(i, size int) {
	k := &c.keys[i]
	k.Item.Value = make([]byte, size)
	b := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: k.Key, Value: k.Item.Value, NewCAS: c.unique}}}
	if c.server.RunBatch(&b); b.Results[0].Status != kv.OK {
		c.t.Fatal(b.Results[0])
	}
	k.Item.CAS = b.Results[0].Item.CAS
	synctest.Wait()
}

// slowDown delays the node's requests to other replicas, so that each page of a listing ends after one bucket.
func (c *partCluster) slowDown() {
	send := c.server.Send
	c.server.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
		time.Sleep(3100 * time.Millisecond)
		return send(ctx, to, request)
	}
}

// response is a decoded response.
type response struct {
	ranges   []backup.Range
	keys     []string
	gaps     []backup.Gap
	progress []uint64
	err      error // io.EOF if it is complete
}

func (r *response) covers(hash uint64) bool {
	return slices.ContainsFunc(r.ranges, func(r backup.Range) bool { return r.Contains(hash) })
}

func (c *partCluster) request(ctx context.Context, q *backup.Request) (got response) {
	c.t.Helper()
	var b bytes.Buffer
	if err := c.server.WritePart(ctx, q, &b); err != nil {
		c.t.Fatal(err)
	}
	r, err := backup.NewReader(&b)
	if err != nil {
		c.t.Fatal(err)
	}
	r.OnRange = func(hashes backup.Range) error {
		if n := len(got.progress); n > 0 && hashes.First < got.progress[n-1] {
			c.t.Errorf("the range %x follows the progress %x", hashes, got.progress)
		}
		got.ranges = append(got.ranges, hashes)
		return nil
	}
	r.OnProgress = func(next uint64) error { got.progress = append(got.progress, next); return nil }
	r.OnGap = func(g *backup.Gap) error { got.gaps = append(got.gaps, *g); return nil }
	for {
		k, err := r.Next()
		if got.err = err; err != nil {
			return got
		}
		got.keys = append(got.keys, string(k.Key))
	}
}

func (c *partCluster) names(indexes ...int) (names []string) {
	for _, i := range indexes {
		names = append(names, string(c.keys[i].Key))
	}
	return names
}

// fingerprintOf describes a key without flags and siblings, as docs/reference/FORMATS.md defines it.
func fingerprintOf(k *kv.Listed) backup.Fingerprint {
	head := append(wire.AppendU64(wire.AppendKey(nil, k.Key), k.Item.CAS), make([]byte, 4+8)...)
	values := wire.AppendU64(nil, ring.Digest(k.Item.Value))
	return backup.Fingerprint{Hash: k.Hash, Head: ring.Digest(head), Values: ring.Digest(values)}
}

// A response covers exactly the hashes at which the backup differs, wherever its pages end.
func TestResponseCoversExactlyTheDifferences(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, rng := newPartCluster(t), rand.New(rand.NewPCG(1, 1))
		c.slowDown()
		for range 30 {
			var q backup.Request
			var want []string
			differs := map[uint64]bool{}
			for i := range c.keys {
				k := &c.keys[i]
				f, other := fingerprintOf(k), backup.Fingerprint{Hash: k.Hash}
				stored := [][]backup.Fingerprint{{f}, {f}, {f}, {}, {other}, {f, other}, {other, f}}[rng.IntN(7)]
				q.Fingerprints = append(q.Fingerprints, stored...)
				if differs[k.Hash] = !slices.Equal(stored, []backup.Fingerprint{f}); differs[k.Hash] {
					want = append(want, string(k.Key))
				}
			}
			for b := range kv.Bucket(partBuckets) {
				for _, deleted := range []uint64{c.space.FirstHash(b), c.space.LastHash(b)} {
					if rng.IntN(2) == 0 {
						q.Fingerprints = append(q.Fingerprints, backup.Fingerprint{Hash: deleted})
						differs[deleted] = true
					}
				}
			}
			byHash := func(a, b backup.Fingerprint) int { return cmp.Compare(a.Hash, b.Hash) }
			slices.SortStableFunc(q.Fingerprints, byHash)
			got := c.request(t.Context(), &q)
			if !errors.Is(got.err, io.EOF) || !slices.Equal(got.keys, want) || !slices.IsSorted(got.progress) {
				t.Fatalf("got %+v, want the keys %q", got, want)
			}
			for hash, want := range differs {
				if got.covers(hash) != want {
					t.Fatalf("the hash %x differs: %t, but the ranges are %x", hash, want, got.ranges)
				}
			}
			for b := kv.Bucket(1); b < partBuckets; b++ {
				if !slices.Contains(got.progress, c.space.FirstHash(b)) {
					t.Fatalf("the progress %x omits the page that starts with bucket %d", got.progress, b)
				}
			}
		}
		time.Sleep(time.Minute)
	})
}

// A page may end between two ranges. The earlier one must precede the progress, even if it has no keys.
func TestEmptyRangePrecedesProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPartCluster(t)
		c.set(0, 1<<20)
		c.set(1, 1<<20)
		var q backup.Request
		deleted := c.keys[2].Hash + 1
		q.Fingerprints = []backup.Fingerprint{fingerprintOf(&c.keys[2]), {Hash: deleted}, fingerprintOf(&c.keys[3])}
		got := c.request(t.Context(), &q)
		if !errors.Is(got.err, io.EOF) || !got.covers(deleted) || len(got.keys) != 10 {
			t.Errorf("got %+v", got)
		}
	})
}

func TestResponseSkipsOnlyUnreadableKeys(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPartCluster(t)
		c.damage = damage{[]int{1}, string(c.keys[7].Key)}
		q := &backup.Request{AllowGaps: true, FirstHash: c.keys[1].Hash, LastHash: c.keys[10].Hash}
		got := c.request(t.Context(), q)
		var gaps []string
		for _, g := range got.gaps {
			gaps = append(gaps, fmt.Sprintf("%x %d %s %s", g.Range(), g.Bucket, g.Cause, g.Key))
		}
		wantGaps := []string{
			fmt.Sprintf("%x 1 unavailable ", backup.BucketRange(1, 256*partBuckets)),
			fmt.Sprintf("{%x %[1]x} 2 unreadable %s", c.keys[7].Hash, c.keys[7].Key),
		}
		if !errors.Is(got.err, io.EOF) || !slices.Equal(got.keys, c.names(1, 2, 6, 8, 9, 10)) ||
			!slices.Equal(gaps, wantGaps) {
			t.Errorf("got %+v with the gaps %q, want %q", got, gaps, wantGaps)
		}
		if got.covers(c.keys[0].Hash) || got.covers(c.keys[11].Hash) ||
			!slices.Contains(got.progress, c.space.FirstHash(3)) {
			t.Errorf("got the ranges %x and the progress %x", got.ranges, got.progress)
		}

		// A failed throttle or a canceled request is not a Gap.
		c.server.Throttle = failingThrottle{}
		if got := c.request(t.Context(), q); !strings.Contains(got.err.Error(), "shutting down") {
			t.Errorf("the throttle fails, but got %+v", got)
		}
		c.server.Throttle = nil
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(errors.New("shutting down"))
		if got := c.request(ctx, q); len(got.gaps) > 0 || got.err.Error() != "shutting down" {
			t.Errorf("the request is canceled, but got %+v", got)
		}
	})
}

// Neither a complete response nor one with Gaps has keys outside the prefix, or bypasses the throttle.
func TestResponseObeysPrefixAndThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPartCluster(t)
		c.server.DataLoss = func() *api.DataLoss { return nil }
		for _, damaged := range [][]int{nil, {0}} {
			var counter byteCounter
			c.server.Throttle, c.buckets = &counter, damaged
			key := c.keys[5].Key
			got := c.request(t.Context(), &backup.Request{AllowGaps: true, Prefix: key})
			if !errors.Is(got.err, io.EOF) || !slices.Equal(got.keys, c.names(5)) || counter.bytes.Load() == 0 {
				t.Errorf("damaged buckets %v: got %+v, and %d throttled bytes", damaged, got, counter.bytes.Load())
			}
		}
		c.server.Throttle, c.buckets = failingThrottle{}, nil
		if got := c.request(t.Context(), &backup.Request{}); errors.Is(got.err, io.EOF) {
			t.Errorf("the throttle fails, but got %+v", got)
		}
	})
}

// The keys of a hash tag share a hash. A change of any of them makes the node send the whole group.
func TestEachMemberOfGroupIsCompared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &partCluster{t: t, Cluster: nodetest.New(t, 1, 16)}
		c.server = &source.Server{Lister: c.Nodes[0].Lister}
		top := *c.Topology.Load()
		top.Namespaces = []topology.Namespace{{R: 1, W: 1}}
		top.Namespaces[0].HashTags = true
		c.SetTopology(t, top)
		var stored []backup.Fingerprint
		name := c.View().GroupOf([]byte("{t}"))
		hash := top.Space().Hash(name)
		for _, key := range []string{"{t}a", "{t}b", "{t}c"} {
			c.server.RunBatch(&kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: name, Member: key, NewCAS: 7}}})
			stored = append(stored, fingerprintOf(&kv.Listed{
				Key: []byte(key), Hash: hash, Item: kv.Item{CAS: 7},
			}))
		}
		for changed := range len(stored) + 1 {
			q, want := &backup.Request{Part: int(top.Space().Bucket(hash)), Fingerprints: slices.Clone(stored)}, 0
			if changed < len(stored) {
				q.Fingerprints[changed].Values++
				want = len(stored)
			}
			if got := c.request(t.Context(), q); !errors.Is(got.err, io.EOF) || len(got.keys) != want {
				t.Errorf("member %d has changed: got %+v", changed, got)
			}
		}
	})
}

type failingThrottle struct{ slowThrottle }

func (failingThrottle) Wait(context.Context, int) error { return errors.New("shutting down") }

// Too few replicas of always-writable keys respond. The bucket has one Gap, however many pages it needs.
func TestDoubtfulBucketHasOneGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newPartCluster(t)
		top := *c.Topology.Load()
		top.Namespaces = []topology.Namespace{{R: 1, W: 1}}
		c.SetTopology(t, top)
		c.unique = 0
		for i := range 3 {
			c.set(i, 600_000)
		}
		c.Nodes[1].Unreachable.Store(true)
		c.Nodes[2].Unreachable.Store(true)
		got := c.request(t.Context(), &backup.Request{AllowGaps: true, LastHash: c.space.LastHash(0)})
		if !errors.Is(got.err, io.EOF) || !slices.Equal(got.keys, c.names(0, 1, 2)) || len(got.gaps) != 1 {
			t.Errorf("got %+v", got)
		}
		c.server.Throttle = failingThrottle{}
		got = c.request(t.Context(), &backup.Request{AllowGaps: true, LastHash: c.space.LastHash(0)})
		if errors.Is(got.err, io.EOF) || len(got.keys) == 3 {
			t.Errorf("the throttle fails after the first page, but got %+v", got)
		}
	})
}

func TestRequestsAreChecked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 1, 16)
		loss := &api.DataLoss{Lost: []int{3}}
		s := source.Server{Lister: c.Nodes[0].Lister, DataLoss: func() *api.DataLoss { return loss }}
		for _, test := range []struct {
			q       backup.Request
			isValid bool
		}{
			{backup.Request{Part: -1}, false},
			{backup.Request{Part: 15}, true},
			{backup.Request{Part: 16}, false},
			{backup.Request{Part: 3, KnowsDataLoss: true}, true},
		} {
			var b bytes.Buffer
			err := s.WritePart(t.Context(), &test.q, &b)
			if err == nil {
				var r *backup.Reader
				for r, err = backup.NewReader(&b); err == nil; {
					_, err = r.Next()
				}
			}
			if errors.Is(err, io.EOF) != test.isValid ||
				!test.isValid && !strings.Contains(err.Error(), "invalid part") {
				t.Errorf("%+v: got %v", test.q, err)
			}
		}
	})
}

type closedClient struct{}

func (closedClient) Write([]byte) (int, error) { return 0, io.ErrClosedPipe }

// waitingThrottle counts its callers, which wait until they are canceled. It lets the steps of a listing pass,
// which have a short timeout.
type waitingThrottle struct {
	slowThrottle
	callers *sync.WaitGroup
}

func (w waitingThrottle) Wait(ctx context.Context, _ int) error {
	if deadline, _ := ctx.Deadline(); time.Until(deadline) < time.Minute {
		return nil
	}
	w.callers.Add(1)
	defer w.callers.Done()
	<-ctx.Done()
	return ctx.Err()
}

func TestClosedClientLeavesThrottle(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, callers := source.Server{Lister: nodetest.New(t, 1, 16).Nodes[0].Lister}, new(sync.WaitGroup)
		s.Throttle = waitingThrottle{callers: callers}
		ctx, cancel := context.WithTimeout(t.Context(), time.Hour)
		defer cancel()
		start := time.Now()
		err := s.WritePart(ctx, &backup.Request{}, closedClient{})
		callers.Wait()
		if took := time.Since(start); !errors.Is(err, io.ErrClosedPipe) || took == 0 || took > backup.IdleTimeout {
			t.Errorf("got %v after %v", err, time.Since(start))
		}
	})
}

// A part waits while the node builds too many pages. It keeps its client informed, and stops if that is gone.
func TestPartWaitsForBusyNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &partCluster{t: t, server: &source.Server{Lister: nodetest.New(t, 3, 16).Nodes[0].Lister}}
		c.slowDown()
		var parts sync.WaitGroup
		for range backup.MaxPartsPerNode {
			parts.Go(func() { c.request(t.Context(), &backup.Request{}) })
		}
		synctest.Wait()
		start := time.Now()
		parts.Go(func() {
			if got := c.request(t.Context(), &backup.Request{}); !errors.Is(got.err, io.EOF) || len(got.progress) == 0 {
				t.Errorf("got %+v", got)
			}
		})
		parts.Go(func() {
			err := c.server.WritePart(t.Context(), &backup.Request{}, closedClient{})
			if !errors.Is(err, io.ErrClosedPipe) || time.Since(start) > 3*time.Second {
				t.Errorf("a closed client: got %v after %v", err, time.Since(start))
			}
		})
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if got := c.request(ctx, &backup.Request{}); errors.Is(got.err, io.EOF) || time.Since(start) > 0 {
			t.Errorf("a canceled request: got %+v after %v", got, time.Since(start))
		}
		parts.Wait()
		time.Sleep(time.Minute)
	})
}
