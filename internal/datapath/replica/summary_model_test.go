package replica

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/testenv"
)

func everyBucket(kv.Bucket) bool { return true }

// countUsage returns the usage of some buckets by prefix, as a client would see their keys.
func (f *fixture) countUsage(include func(kv.Bucket) bool) map[string]Usage {
	top, byPrefix := f.top.Load(), map[string]Usage{}
	for _, r := range f.store.records {
		var items []kv.Item
		switch decoded, _ := store.DecodeCausal(&r.Record); {
		case top.IsEventual(r.Key):
			items = decoded.Siblings(nil, top.FlushOf(r.Key))
		case len(decoded.Versions) == 0 && r.Record.Item.Exists() && !top.IsFlushed(r.Key, r.Record.Epoch):
			items = append(items, r.Record.Item)
		}
		if len(items) == 0 || !include(r.bucket) {
			continue
		}
		prefix := ""
		if ns := top.Namespace(r.Key); ns != nil {
			prefix = string(ns.Prefix)
		}
		u := byPrefix[prefix]
		u.Keys++
		u.Bytes += int64(len(r.Key))
		u.Siblings += int64(min(len(items)-1, 1))
		for _, item := range items {
			u.Bytes += int64(len(item.Value))
		}
		byPrefix[prefix] = u
	}
	return byPrefix
}

// checkUsage verifies the usage of some buckets if the replica reports it as complete, and returns whether it does.
func (f *fixture) checkUsage(include func(kv.Bucket) bool) bool {
	f.t.Helper()
	got, complete := f.Trees.NamespaceUsage(include)
	if want := f.countUsage(include); complete && !maps.Equal(got, want) {
		f.t.Fatalf("got the usage %v, want %v", got, want)
	}
	return complete
}

// summaryModel applies random changes to two buckets. It runs further changes in the middle of rebuilds and scrubs.
// What the replica reports as built or complete must always match the store.
type summaryModel struct {
	*fixture
	rng     *rand.Rand
	counter uint64
	drops   int
	// mayBeStale means that a flush may have changed part of a namespace, whose old size then stands in.
	mayBeStale bool
	// hasMissedFlush means that an estimate may stand in for the tombstones after each flush.
	hasMissedFlush bool
	steps          []string
}

var modelBuckets = []kv.Bucket{testBucket, testBucket + 1}

func pick[T any](m *summaryModel, choices ...T) T { return choices[m.rng.IntN(len(choices))] }

func (m *summaryModel) log(step ...any) { m.steps = append(m.steps, fmt.Sprintln(step...)) }

func (m *summaryModel) randomCall() *Call {
	c := &Call{Bucket: pick(m, modelBuckets...), Done: m}
	c.Key, c.Hash = keyIn(c.Bucket, pick(m, "a", "ab", "c", "e", "z")+pick(m, "1", "2"))
	c.Epoch = m.top.Load().Route(c.Bucket).Epoch
	return c
}

// write sets, deletes or prepares a key, or installs a copy of it.
func (m *summaryModel) write() {
	c, value, way := m.randomCall(), strings.Repeat("v", m.rng.IntN(5)), m.rng.IntN(5)
	m.log("write", string(c.Key), value, way)
	m.counter++
	rec := strongRecord(m.counter, value)
	rec.Epoch = c.Epoch
	if m.top.Load().IsEventual(c.Key) {
		write := causalWrite(pick[kv.Seat](m, 1, 2), m.counter, value)
		write.Versions[0].Epoch = c.Epoch
		rec = encode(write)
		c.Causal = &CausalArgs{Record: rec}
	}
	c.Ballot, c.Item = rec.Ballot, rec.Item
	switch {
	case way == 0:
		_, _, err := m.InstallAll(c.Bucket, c.Epoch, []store.Entry{{Hash: c.Hash, Key: c.Key, Record: rec}}).Wait()
		m.must(err)
	case c.Causal != nil:
		m.Merge(c)
	case way == 1:
		m.Prepare(c)
	default:
		m.Accept(c)
	}
}

func (m *summaryModel) purgeTombstones() {
	m.log("purge")
	for _, r := range m.store.selectRecords(testBucket, allHashes) {
		if r.Record.Kind() != store.KindItem {
			_, _, err := m.PurgeRecords(testBucket, m.tombstoneOf(nameOf(r.Key)))
			m.must(err)
		}
	}
}

// changeNamespace adds, removes or converts one namespace.
func (m *summaryModel) changeNamespace() {
	ns := pick(m, strongNamespace(""), strongNamespace("a"), strongNamespace("ab"), strongNamespace("c"),
		eventualNamespace("c"), eventualNamespace("e"))
	m.log("namespace", string(ns.Prefix), ns.W)
	list := slices.Clone(m.top.Load().Namespaces)
	i, exists := slices.BinarySearchFunc(list, string(ns.Prefix), func(n topology.Namespace, prefix string) int {
		return strings.Compare(string(n.Prefix), prefix)
	})
	switch {
	case !exists:
		list = slices.Insert(list, i, ns)
	case list[i].W == ns.W:
		list = slices.Delete(list, i, i+1)
	default:
		list[i] = ns
	}
	m.setNamespaces(list...)
}

func (m *summaryModel) flushSomething() {
	what := pick(m, "all", "all with late writes", "late writes", "a", "ab", "c", "e", "e1")
	m.log("flush", what)
	switch {
	case strings.HasSuffix(what, "late writes"):
		m.hasMissedFlush = true
		m.changeTopology(func(next *topology.Topology) {
			if what != "late writes" {
				*next = m.top.Load().Flush()
			}
			next.LateWrites, next.LateWritesEpoch = causal.LateWrites{Seats: causal.SeatFilter(0).With(2)}, next.Epoch
		})
	case what == "all":
		m.flush()
	default:
		m.flushPrefix(what)
	}
	m.mayBeStale = m.mayBeStale || !strings.HasPrefix(what, "all")
}

// moveBucket moves testBucket away, drops it, or moves it back.
func (m *summaryModel) moveBucket() {
	switch {
	case m.isMember(m.route()):
		m.log("move away")
		m.setReplicas(2)
	case m.rng.IntN(3) == 0:
		m.log("drop")
		m.drops++
		m.must(m.Drop(testBucket, m.route().ChangedEpoch))
	default:
		m.log("move back")
		m.setReplicas(1)
	}
}

// change makes a few changes that are allowed during a scan.
func (m *summaryModel) change() {
	for range m.rng.IntN(4) {
		pick(m, m.write, m.write, m.write, m.write, m.write, m.write, m.write, m.write, m.purgeTombstones,
			m.changeNamespace, m.changeNamespace, m.flushSomething, m.moveBucket)()
	}
}

// scanWithChanges rebuilds or scrubs a bucket. Only a drop may make that fail, and it must find nothing wrong.
func (m *summaryModel) scanWithChanges() {
	b, drops := pick(m, modelBuckets...), m.drops
	for _, point := range []string{"Snapshot", "after Snapshot", "All", "Scan", "after Scan"} {
		m.store.before(point, func() {
			m.log("at", point)
			m.change()
		})
	}
	var err error
	if m.rng.IntN(2) == 0 {
		m.log("rebuild", b)
		err = m.Trees.RebuildTree(m.t.Context(), b)
	} else {
		m.log("scrub", b)
		err = m.VerifyBucket(m.t.Context(), b, new(VerifyCounters), func(int) error { return nil })
	}
	clear(m.store.hooks)
	if isAborted := errors.Is(err, errRebuildAborted) && m.drops > drops; !isAborted {
		m.must(err)
	}
	if n := m.TreeCorrections(b); n > 0 {
		m.t.Fatalf("%d rebuilds found bucket %d wrong", n, b)
	}
}

// restartFromCheckpoint may also change a namespace while the node is down.
func (m *summaryModel) restartFromCheckpoint() {
	m.log("restart")
	checkpoint := m.Checkpoint()
	pick(m, func() {}, func() {}, m.changeNamespace, m.flushSomething)()
	m.restart()
	m.must(m.Trees.RestoreCheckpoint(checkpoint))
}

// rebuildAll does what the node does in the background. Every summary is then complete.
func (m *summaryModel) rebuildAll() {
	m.log("rebuild all")
	for b := range kv.Bucket(numBuckets) {
		if m.Trees.NeedsRebuild(b) {
			m.must(m.Trees.RebuildTree(m.t.Context(), b))
		}
		if m.Trees.NeedsRebuild(b) || !m.Trees.TreeInfo(b).Built || m.TreeCorrections(b) > 0 {
			m.t.Fatalf("bucket %d: got the tree %+v and %d corrections", b, m.Trees.TreeInfo(b), m.TreeCorrections(b))
		}
	}
	m.mayBeStale = false
	if isComplete := m.checkAll(); isComplete != m.top.Load().HasNamespaces() {
		m.t.Fatalf("the usage is complete: %t", isComplete)
	}
}

// countTombstones returns the size of a namespace's records that wait for a purge, in this node's buckets.
func (m *summaryModel) countTombstones(prefix string) (bytes int64) {
	top := m.top.Load()
	for _, r := range m.store.records {
		ns := top.Namespace(r.Key)
		isInNamespace := ns == nil && prefix == "" || ns != nil && string(ns.Prefix) == prefix
		decoded, _ := store.DecodeCausal(&r.Record)
		isDeleted := r.Record.Kind() == store.KindTombstone && len(decoded.Versions) == 0
		if top.IsEventual(r.Key) {
			isDeleted = len(decoded.Versions) > 0 && len(decoded.Siblings(nil, top.FlushOf(r.Key))) == 0
		}
		hasLateWrites := top.IsEventual(r.Key) && !top.FlushOf(r.Key).Late.IsZero()
		isReleased := top.IsFlushed(r.Key, r.Record.Epoch) && !hasLateWrites
		if isInNamespace && isDeleted && !isReleased && m.isMember(top.Route(r.bucket)) {
			bytes += int64(2*len(r.Key) + tombstoneOverhead)
		}
	}
	return bytes
}

// checkAll returns whether all usage is complete.
func (m *summaryModel) checkAll() bool {
	m.log("check")
	m.check()
	m.checkSummary(modelBuckets[1])
	top, ownBuckets := m.top.Load(), numBuckets
	if !m.isMember(m.route()) {
		ownBuckets--
	}
	isComplete := m.checkUsage(everyBucket)
	own := m.countUsage(func(b kv.Bucket) bool { return m.isMember(top.Route(b)) })
	for _, key := range []string{"a", "ab", "c", "e", "z"} {
		prefix := ""
		if ns := top.Namespace([]byte(key)); ns != nil {
			prefix = string(ns.Prefix)
		}
		want := LocalBytes{Bytes: own[prefix].Bytes, TombstoneBytes: m.countTombstones(prefix), Buckets: ownBuckets}
		got := m.Trees.NamespaceBytes([]byte(key))
		isLowerBound := got.Bytes <= want.Bytes && (got.TombstoneBytes <= want.TombstoneBytes || m.hasMissedFlush)
		if isComplete && got != want || !m.mayBeStale && !isLowerBound {
			m.t.Fatalf("key %s: got %+v, want %+v", key, got, want)
		}
	}
	return isComplete
}

func TestSummariesMatchStore(t *testing.T) {
	for seed := range testenv.BySize[uint64](testenv.Reduce[uint64](16, 4), 64, 500) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			m := &summaryModel{fixture: newFixture(t), rng: rand.New(rand.NewPCG(seed, 1))}
			defer func() {
				if t.Failed() {
					t.Logf("steps:\n%s", strings.Join(m.steps, ""))
				}
			}()
			for range 20 {
				m.write()
			}
			check := func() { m.checkAll() }
			for range 60 {
				pick(m, m.change, m.change, m.change, m.scanWithChanges, m.scanWithChanges, m.scanWithChanges,
					check, check, check, m.rebuildAll, m.rebuildAll, m.restartFromCheckpoint)()
			}
			m.rebuildAll()
		})
	}
}
