package listing_test

import (
	"encoding/json"
	"errors"
	"fmt"
	"iter"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/testenv"
)

// session is the JSON value that these tests store.
type session struct {
	User string `json:"user"`
	Age  int    `json:"age"`
	Tags []int  `json:"tags"`
}

// randomSession returns a JSON session, or sometimes a value that is not JSON.
func (w *modelCluster) randomSession() []byte {
	if w.rng.IntN(10) == 0 {
		return fmt.Appendf(nil, "no JSON %d", w.rng.Uint32())
	}
	s := session{User: fmt.Sprint("u", w.rng.IntN(5)), Age: w.rng.IntN(100)}
	for range w.rng.IntN(3) {
		s.Tags = append(s.Tags, w.rng.IntN(4))
	}
	out, err := json.Marshal(s)
	if err != nil {
		w.t.Fatal(err)
	}
	return out
}

// testQuery pairs query conditions with the equivalent predicate.
type testQuery struct {
	where   []string
	matches func(s *session) bool
}

func (w *modelCluster) randomQuery() testQuery {
	user, age, tag := fmt.Sprint("u", w.rng.IntN(5)), w.rng.IntN(100), w.rng.IntN(4)
	return []testQuery{
		{[]string{"user=" + user}, func(s *session) bool { return s.User == user }},
		{[]string{fmt.Sprint("age>=", age)}, func(s *session) bool { return s.Age >= age }},
		{[]string{fmt.Sprint("age>", age), fmt.Sprint("age<", age+20)}, func(s *session) bool { return s.Age > age && s.Age < age+20 }},
		{[]string{fmt.Sprint("tags=", tag), "user=" + user}, func(s *session) bool { return s.User == user && slices.Contains(s.Tags, tag) }},
	}[w.rng.IntN(4)]
}

// addIndexes adds and builds an index for each field.
func (w *modelCluster) addIndexes(fields ...string) {
	w.t.Helper()
	for _, f := range fields {
		top, err := w.Topology.Load().AddIndex(nil, f)
		if err != nil {
			w.t.Fatal(err)
		}
		w.SetTopology(w.t, top)
	}
	w.buildIndexes()
}

// buildIndexes runs index maintenance on every node until it is done.
func (w *modelCluster) buildIndexes() {
	w.t.Helper()
	for _, n := range w.Nodes {
		for done := false; !done; {
			var err error
			if done, err = n.Indexes.Step(w.t.Context()); err != nil {
				w.t.Fatal(err)
			}
		}
	}
}

// filterHistory marks the values in the history that do not match q as absent.
func (w *modelCluster) filterHistory(q *testQuery) {
	for _, versions := range w.history {
		for i := range versions {
			var s session
			if json.Unmarshal([]byte(versions[i].value), &s) != nil || !q.matches(&s) {
				versions[i] = modelValue{}
			}
		}
	}
}

// A query returns the same keys as a full scan, despite concurrent writes, deletes, expiration,
// stale replicas, bucket migration and index garbage collection.
func TestQueryMatchesModel(t *testing.T) {
	testenv.SkipIfShort(t)
	for seed := range testenv.Reduce[uint64](8, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 5)), model: map[string]modelValue{}}
				w.value = w.randomSession
				writeRandomly := func(n int) {
					for range n {
						if seed%2 == 0 && w.rng.IntN(20) == 0 {
							w.dropWritesOnRandomReplica()
						}
						w.Now.Add(int64(w.rng.IntN(3)))
						w.writeRandomKey()
						if w.rng.IntN(100) == 0 {
							if err := w.Nodes[w.rng.IntN(3)].Indexes.CollectGarbage(t.Context()); err != nil {
								t.Fatal(err)
							}
						}
					}
				}
				writeRandomly(300) // These keys exist before the indexes
				if seed%2 == 1 {
					w.addEventualNamespace("d:")
				}
				w.addIndexes("user", "age", "tags")
				writeRandomly(300)
				for round := range 10 {
					query := w.randomQuery()
					q := kv.List{Values: true, Limit: 1 + w.rng.IntN(30), Where: query.where}
					prefix := [...]string{"", "a:", "b:1"}[w.rng.IntN(3)]
					if prefix != "" {
						q.Prefixes = [][]byte{[]byte(prefix)}
					}
					w.startHistory()
					found := w.listAll(q, func() {
						writeRandomly(w.rng.IntN(20))
						if round == 5 && len(w.Nodes) == 3 {
							for _, n := range w.Nodes {
								n.DropsReplicaCalls.Store(false)
							}
							w.StartAttach(t)
							w.buildIndexes()
						} else if round >= 5 && w.rng.IntN(4) == 0 {
							w.RunMigrators(t, time.Duration(w.rng.IntN(300))*time.Millisecond)
							w.advanceMigrations()
						}
					})
					w.filterHistory(&query)
					w.checkListing(found, prefix)
				}
			})
		})
	}
}

// countingEngine counts the index entries that are read.
type countingEngine struct {
	store.Engine
	entries atomic.Int64
}

func (c *countingEngine) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		for x, err := range c.Engine.ScanCandidates(from, last) {
			if c.entries.Add(1); !yield(x, err) {
				return
			}
		}
	}
}

// A broad query returns each key once, and does not reread the index for each small page.
func TestBroadQueryDoesNotRereadIndex(t *testing.T) {
	const keys = 5000
	var engine *countingEngine
	w := &modelCluster{t: t, Cluster: nodetest.New(t, 1, 16, func(e store.Engine) store.Engine {
		engine = &countingEngine{Engine: e}
		return engine
	})}
	w.addIndexes("age")
	for i := range keys {
		w.Accept(t, w.Nodes[0], fmt.Sprint("k", i), fmt.Sprintf(`{"age":%d}`, i%100), 1<<20)
	}
	for where, want := range map[string]int{"age>=0": keys, "age<50": keys / 2, "age>=98": keys / 50} {
		engine.entries.Store(0)
		found := map[string]bool{}
		for q := (kv.List{Where: []string{where}, Limit: 50}); ; {
			p, err := w.Nodes[0].Lister.ListPage(t.Context(), &q)
			if err != nil {
				t.Fatal(err)
			}
			for i := range p.Keys {
				if found[string(p.Keys[i].Key)] {
					t.Fatalf("%s: %s was returned twice", where, p.Keys[i].Key)
				}
				found[string(p.Keys[i].Key)] = true
			}
			if q.First = p.Next; p.Done {
				break
			}
		}
		if n := engine.entries.Load(); len(found) != want || n > keys {
			t.Errorf("%s: got %d keys, want %d; read %d index entries", where, len(found), want, n)
		}
	}
}

// A page's cursor must not reveal whether keys that the client may not read also match.
func TestCursorDoesNotRevealOtherKeys(t *testing.T) {
	w := &modelCluster{Cluster: nodetest.New(t, 1, 16), t: t}
	w.addIndexes("user")
	for _, key := range []string{"mine:1", "mine:2"} {
		w.Accept(t, w.Nodes[0], key, `{"user":"joe"}`, 1<<20)
	}
	pages := func() (all []uint64) {
		for q := (kv.List{Where: []string{"user=joe"}, Prefixes: [][]byte{[]byte("mine:")}, Limit: 1}); ; {
			p, err := w.Nodes[0].Lister.ListPage(t.Context(), &q)
			if err != nil {
				t.Fatal(err)
			}
			if all = append(all, p.Next); p.Done {
				return all
			}
			q.First = p.Next
		}
	}
	want := pages()
	for i := range 5000 {
		w.Accept(t, w.Nodes[0], fmt.Sprint("other:", i), `{"user":"joe"}`, 1<<20)
	}
	if got := pages(); !slices.Equal(got, want) {
		t.Errorf("got cursors %x, want %x as without the other keys", got, want)
	}
}

// An acknowledged value remains valid while a later write is in doubt. A replica that accepted the
// later write must still return the key for the old value, because the query may not reach another
// replica that has it.
func TestQueryFindsOldValueWhileWriteIsInDoubt(t *testing.T) {
	w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 1))}
	w.addIndexes("user")
	for _, n := range w.Nodes[:2] {
		w.Accept(t, n, "k", `{"user":"joe"}`, 1<<20)
	}
	w.Accept(t, w.Nodes[0], "k", `{"user":"ann"}`, 1<<30)
	for _, n := range w.Nodes {
		if err := n.Indexes.CollectGarbage(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	w.Nodes[0].DropsReplicaCalls.Store(true)
	w.Nodes[1].DropsBucketRPCs.Store(true)
	w.Nodes[2].Lister.RunBatch = func(b *kv.Batch) { w.Nodes[2].Coordinator.Do(b) }
	p, err := w.Nodes[2].Lister.ListPage(t.Context(), &kv.List{Where: []string{"user=joe"}})
	if err != nil || len(p.Keys) != 1 {
		t.Errorf("got %d keys, want 1; error: %v", len(p.Keys), err)
	}
}

// A requester with the previous topology takes a node that has rejoined empty for a replica.
func TestRejoinedNodeIsNotPartOfAQuorum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t}
		w.addIndexes("user")
		requester, holder, rejoined := w.Nodes[0], w.Nodes[1], w.Nodes[2]
		w.Accept(t, holder, "k", `{"user":"joe"}`, 1<<20) // The rejoined node has lost the second copy
		holder.DropsBucketRPCs.Store(true)
		previous := w.Topology.Load()
		requester.Lister.Topology = func() *topology.Topology { return previous }
		next, err := previous.StartNewIncarnation(rejoined.ID)
		if err != nil {
			t.Fatal(err)
		}
		next.RouteFenceEpoch = 0 // An earlier release has made the change
		w.SetTopology(t, next)
		for _, where := range [][]string{nil, {"user=joe"}} {
			if p, err := requester.Lister.ListPage(t.Context(), &kv.List{Where: where}); err == nil {
				t.Errorf("conditions %q: got %d keys, want an error", where, len(p.Keys))
			}
		}
	})
}

// A query fails with a helpful error if its index is missing or still being built.
func TestQueryWithoutUsableIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &modelCluster{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 1))}
		w.addIndexes()
		runQuery := func(prefix string, where ...string) error {
			_, err := w.Nodes[0].Lister.ListPage(t.Context(), &kv.List{Prefixes: [][]byte{[]byte(prefix)}, Where: where})
			return err
		}
		for _, c := range [][2]string{{"user=joe", "unkai index add s: user"}, {"a b=c", "invalid field name"}, {"user", "invalid condition"}} {
			if err := runQuery("s:", c[0]); !errors.Is(err, kv.ErrQuestion) || !strings.Contains(err.Error(), c[1]) {
				t.Errorf("%s: %v", c[0], err)
			}
		}
		top, err := w.Topology.Load().AddIndex([]byte("s:"), "user")
		if err != nil {
			t.Fatal(err)
		}
		w.SetTopology(t, top)
		if err := runQuery("s:", "user=joe"); err == nil || !strings.Contains(err.Error(), "still being built") || strings.Contains(err.Error(), "\n") {
			t.Errorf("while it is being built: %v", err)
		}
		w.buildIndexes()
		if err := runQuery("s:1", "user=joe"); err != nil {
			t.Error(err)
		}
		if err := runQuery("", "user=joe"); !errors.Is(err, kv.ErrQuestion) || !strings.Contains(err.Error(), `start with "s:"`) {
			t.Errorf("with another prefix: %v", err)
		}
	})
}
