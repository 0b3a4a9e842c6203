package backup_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/url"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/backup"
	"unkai/internal/backup/source"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// historyCluster is a cluster with strong keys, always-writable keys and groups.
type historyCluster struct {
	*nodetest.Cluster
	t   *testing.T
	rng *rand.Rand
}

func newHistoryCluster(t *testing.T, seed uint64) *historyCluster {
	c := &historyCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 1))}
	top := *c.Topology.Load()
	top.Namespaces = []topology.Namespace{
		{Prefix: []byte("cart:"), R: 1, W: 1},
		{Prefix: []byte("group:"), R: 2, W: 2, HashTags: true},
	}
	c.SetTopology(t, top)
	return c
}

// changeKeys writes random keys. The values have one length, and some reuse a CAS unique, so that only their
// bytes tell the versions apart.
func (c *historyCluster) changeKeys(count int) {
	for range count {
		n := c.rng.IntN(60)
		key := []string{fmt.Sprint("key", n), fmt.Sprint("cart:", n), fmt.Sprintf("group:{%d}%d", n/4, n)}[c.rng.IntN(3)]
		op := kv.Op{Kind: kv.Set, Key: []byte(key), Value: fmt.Append(nil, 100+c.rng.IntN(900))}
		switch c.rng.IntN(10) {
		case 0:
			op = kv.Op{Kind: kv.Delete, Key: op.Key}
		case 1:
			op = kv.Op{Kind: kv.Touch, Key: op.Key, Expiry: c.Now.Load() + 1e9 + c.rng.Int64N(9)}
		case 2:
			op.NewCAS = 7
		case 4:
			op = kv.Op{Kind: kv.Delete, Key: op.Key, Invalidate: true, NewCAS: 7}
		case 5:
			op = kv.Op{Key: op.Key, Meta: true, Vivify: true}
		case 3:
			op.NewCAS = c.execute(kv.Op{Key: op.Key}).Item.CAS
		}
		c.execute(op)
	}
	synctest.Wait()
}

func (c *historyCluster) execute(op kv.Op) kv.Result {
	if name := c.View().GroupOf(op.Key); name != nil { // As the router does
		op.Key, op.Member = name, string(op.Key)
	}
	b := kv.Batch{Ops: []kv.Op{op}}
	c.Nodes[0].Lister.RunBatch(&b)
	if b.Results[0].Err != nil {
		c.t.Fatalf("%v %s: %v", op.Kind, op.Key, b.Results[0].Err)
	}
	return b.Results[0]
}

// newSource returns a source whose responses often break off. Node "2" responds as release 0.7.0 does.
func (c *historyCluster) newSource() *backup.Source {
	s := &backup.Source{
		Cluster:      fmt.Sprintf("%016x", c.Topology.Load().ClusterID),
		Parts:        16,
		Nodes:        []string{"0", "1", "2"},
		RetryTimeout: time.Hour,
		WindowSize:   1 + c.rng.IntN(12),
	}
	s.Send = func(ctx context.Context, node string, q *backup.Request) (io.ReadCloser, error) {
		path, body, err := q.Encode()
		u, parseErr := url.Parse(path)
		if err := errors.Join(err, parseErr); err != nil {
			return nil, backup.PermanentError{Err: err}
		}
		decoded, err := backup.DecodeRequest(u.Query(), bytes.NewReader(body))
		if err != nil {
			return nil, backup.PermanentError{Err: err}
		}
		if node == "2" {
			decoded.Fingerprints, decoded.LastHash = nil, 0
		}
		var response bytes.Buffer
		err = (&source.Server{Lister: c.Nodes[node[0]-'0'].Lister}).WritePart(ctx, &decoded, &response)
		if c.rng.IntN(2) == 0 {
			response.Truncate(c.rng.IntN(response.Len()))
		}
		return io.NopCloser(&response), err
	}
	return s
}

// update runs a backup, and returns the keys that the directory then has.
func (c *historyCluster) update(path string) (keys []kv.Listed, run *backup.Updater) {
	d, err := backup.Open(path, true)
	if err != nil {
		c.t.Fatal(err)
	}
	run = &backup.Updater{Source: c.newSource(), Dir: d, Workers: 1}
	if err := errors.Join(run.Update(c.t.Context()), d.Close()); err != nil {
		c.t.Fatal(err)
	}
	it := d.NewIterator()
	for k, err := it.Next(); !errors.Is(err, io.EOF); k, err = it.Next() {
		if err != nil {
			c.t.Fatal(err)
		}
		keys = append(keys, *k)
	}
	slices.SortFunc(keys, func(a, b kv.Listed) int { return bytes.Compare(a.Key, b.Key) })
	return keys, run
}

// distort returns a key that differs from k in one property, which no update need ever have stored.
func distort(rng *rand.Rand, k kv.Listed) kv.Listed {
	switch rng.IntN(7) {
	case 0:
		k.Key = append(slices.Clip(k.Key), 'x')
	case 1:
		k.Hash = rng.Uint64()
	case 2:
		k.Item.Flags++
	case 3:
		k.Item.Expiry++
	case 4:
		k.Item.CAS = 0
	case 5:
		k.Siblings = append(slices.Clip(k.Siblings), kv.Item{})
	case 6:
		k.Item.Stale = !k.Item.Stale
	}
	return k
}

// Whatever a directory holds, the next update leaves what a full backup does.
func TestUpdateEqualsFullBackup(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.BySize[uint64](8, 24, 200) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newHistoryCluster(t, seed)
				var versions []kv.Listed
				for range 3 {
					c.changeKeys(150)
					keys, _ := c.update(t.TempDir())
					versions = append(versions, keys...)
				}
				for range 20 {
					versions = append(versions, distort(c.rng, versions[c.rng.IntN(len(versions))]))
				}
				path := t.TempDir()
				backup.WriteArbitraryDirectory(t, c.rng, path, c.newSource(), versions)
				for round := range 3 {
					c.changeKeys(40)
					got, run := c.update(path)
					want, _ := c.update(t.TempDir())
					for i := range min(len(got), len(want)) {
						if !reflect.DeepEqual(got[i], want[i]) {
							t.Fatalf("round %d: the update has %s as %+v, want %s as %+v", round, got[i].Key, got[i], want[i].Key, want[i])
						}
					}
					if total := run.KeyCounts().Total; len(got) != len(want) || total != int64(len(want)) {
						t.Fatalf("round %d: the update has %d keys and reports %d, want %d", round, len(got), total, len(want))
					}
				}
			})
		})
	}
}
