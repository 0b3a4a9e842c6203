package bulkdelete

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// fakeCluster lists one key per page. The prefix app:cart: is always-writable.
type fakeCluster struct {
	deleted, flushed []string
	failures         int // Deletes that are in doubt before the next one succeeds
	survey           Survey
	isMigrating      bool
	replicaErr       error
}

var (
	storedKeys = []string{"app:a1", "app:a2", "app:cart:1", "other"}
	errTimeout = errors.New("timeout")
)

func (c *fakeCluster) ListPage(_ context.Context, q *kv.List) (kv.Page, error) {
	page := kv.Page{Next: q.First + 1, Done: int(q.First) == len(storedKeys)-1}
	if key := []byte(storedKeys[q.First]); bytes.HasPrefix(key, q.Prefixes[0]) {
		page.Keys = []kv.Listed{{Key: key}}
	}
	return page, nil
}

func (c *fakeCluster) Do(b *kv.Batch) {
	if c.failures > 0 {
		c.failures--
		b.Results = append(b.Results, kv.Result{Status: kv.InDoubt, Err: errTimeout})
		return
	}
	c.deleted = append(c.deleted, string(b.Ops[len(b.Results)].Key))
	b.Results = append(b.Results, kv.Result{Status: kv.OK})
}

func (c *fakeCluster) SurveyNodes(context.Context) (Survey, error) {
	if c.isMigrating {
		c.survey.PlacementEpoch++
	}
	return c.survey, nil
}

func (c *fakeCluster) DeleteEverywhere(_ context.Context, keys [][]byte) (int64, error) {
	if c.replicaErr != nil {
		return 0, c.replicaErr
	}
	c.deleted = append(c.deleted, string(keys[0]))
	return 1, nil
}

func newTopology(t *testing.T) *topology.Topology {
	top := topology.New(7, 16, 3, 2, 2, topology.Node{ID: 1, Weight: 1})
	top.Namespaces = []topology.Namespace{{Prefix: []byte("app:cart:"), R: 1, W: 1}}
	if err := top.Seal(); err != nil {
		t.Fatal(err)
	}
	return &top
}

func (c *fakeCluster) newDeleter(t *testing.T) *Deleter {
	top := newTopology(t)
	return New(Config{
		Cluster:   c,
		Topology:  func() *topology.View { return &top.View },
		KeyPrefix: "app:",
		Flush: func(scope topology.FlushScope, _ int64) error {
			c.flushed = append(c.flushed, string(scope.Prefix))
			return nil
		},
	})
}

func flushOf(prefix string, at int64) FlushRequest {
	return FlushRequest{Scope: topology.FlushScope{Prefix: []byte("app:" + prefix)}, At: at}
}

func TestDeleterChoosesMethod(t *testing.T) {
	flush := func(at int64) func(*Deleter) error {
		return func(d *Deleter) error { return d.Flush(context.Background(), flushOf("a", at)) }
	}
	remove := func(prefix string) func(*Deleter) error {
		return func(d *Deleter) error { return d.Delete(context.Background(), []byte(prefix), func(Progress) {}) }
	}
	keepA1 := func(d *Deleter) error {
		tooLong := bytes.Repeat([]byte("z"), kv.MaxKeyLen) // The topology cannot record the flush
		scope := topology.FlushScope{Parts: []topology.FlushPart{
			{Prefix: []byte("a1"), IsSpared: true},
			{Prefix: tooLong, IsSpared: true},
		}}
		return d.Flush(context.Background(), FlushRequest{Scope: scope.Under([]byte("app:"))})
	}
	down := fakeCluster{survey: Survey{Unreachable: []kv.NodeID{2}}}
	hints := fakeCluster{survey: Survey{HandoffPending: []kv.NodeID{2}}}
	migrating := fakeCluster{isMigrating: true}
	failing := fakeCluster{replicaErr: errTimeout}
	for name, tc := range map[string]struct {
		cluster          fakeCluster
		run              func(*Deleter) error
		deleted, flushed []string
		err              error
	}{
		"flush":             {run: flush(0), flushed: []string{"app:a"}},
		"filter":            {run: keepA1, deleted: storedKeys[1:3]},
		"filter, node down": {cluster: down, run: keepA1, err: ErrNotStarted},
		"strong, node down": {cluster: down, run: remove("a"), deleted: storedKeys[:2]},
		"eventual, node down": {cluster: down, run: remove("c"), deleted: storedKeys[2:3],
			flushed: []string{"app:c"}},
		"eventual": {run: remove("c"), deleted: storedKeys[2:3]},
		"hints": {cluster: hints, run: remove("c"), deleted: storedKeys[2:3],
			flushed: []string{"app:c"}},
		"migration": {cluster: migrating, run: remove("c"), deleted: storedKeys[2:3],
			flushed: []string{"app:c"}},
		"replica fails": {cluster: failing, run: remove("c"), deleted: storedKeys[2:3],
			flushed: []string{"app:c"}},
		"filter, replica fails": {cluster: failing, run: keepA1, deleted: storedKeys[1:2], err: errTimeout},
		"brief failure":         {cluster: fakeCluster{failures: 3}, run: remove("a"), deleted: storedKeys[:2]},
		"lasting failure":       {cluster: fakeCluster{failures: 1000}, run: remove("a"), err: errTimeout},
	} {
		synctest.Test(t, func(t *testing.T) {
			c := &tc.cluster
			if err := tc.run(c.newDeleter(t)); !errors.Is(err, tc.err) ||
				!slices.Equal(c.deleted, tc.deleted) || !slices.Equal(c.flushed, tc.flushed) {
				t.Errorf("%s: deleted %q, flushed %q, error %v", name, c.deleted, c.flushed, err)
			}
		})
	}
}

func TestCloseInterruptsDelete(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := (&fakeCluster{failures: 1000}).newDeleter(t)
		done := make(chan error, 1)
		go func() { done <- d.Delete(t.Context(), []byte("a"), func(Progress) {}) }()
		synctest.Wait()
		d.Close()
		if err := <-done; !errors.Is(err, errStopping) {
			t.Errorf("the running delete returned %v", err)
		}
		if err := d.Delete(t.Context(), []byte("a"), nil); !errors.Is(err, ErrNotStarted) {
			t.Errorf("a later delete returned %v", err)
		}
	})
}

func TestDeleteKeepsScheduledFlush(t *testing.T) {
	d := (&fakeCluster{isMigrating: true}).newDeleter(t)
	top := newTopology(t)
	d.cfg.Topology = func() *topology.View { return &top.View }
	d.cfg.Flush = func(scope topology.FlushScope, at int64) error {
		next, err := top.FlushKeys(scope, at)
		top = &next
		return errors.Join(err, next.Seal())
	}
	err := errors.Join(d.Flush(t.Context(), flushOf("cart:", 99)),
		d.Delete(t.Context(), []byte("cart:"), func(Progress) {}))
	if err != nil || top.NextFlushTime() != 99 || len(top.FlushedPrefixes) != 1 {
		t.Errorf("scheduled %v, flushed %v, %v", top.ScheduledFlushes, top.FlushedPrefixes, err)
	}
}

// After a loss, a backup may hold keys with the prefix that the cluster lacks. Only a flush keeps its merge from
// restoring them.
func TestDeleteAfterDataLossEndsWithFlush(t *testing.T) {
	for prefix, want := range map[string]error{"a": nil, "tagged:a": errBackupMayHoldKeys} {
		c := new(fakeCluster)
		d := c.newDeleter(t)
		top := newTopology(t)
		top.DataLoss = topology.DataLoss{Lost: topology.NewBucketSet([]kv.Bucket{0}), Epoch: top.Epoch}
		tagged := topology.Namespace{Prefix: []byte("app:tagged:"), R: 2, W: 2,
			HashTags: true}
		top.Namespaces = append(top.Namespaces, tagged)
		d.cfg.Topology = func() *topology.View { return &top.View }
		err := d.Delete(t.Context(), []byte(prefix), func(Progress) {})
		if !errors.Is(err, want) || (len(c.flushed) == 1) != (want == nil) {
			t.Errorf("%s: flushed %q, error %v", prefix, c.flushed, err)
		}
	}
}
