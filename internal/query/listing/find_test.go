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

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/nodetest"
	"unkai/internal/store"
)

// session is what the values of these tests hold.
type session struct {
	User string `json:"user"`
	Age  int    `json:"age"`
	Tags []int  `json:"tags"`
}

// anySession is the JSON of one, or none.
func (w *world) anySession() []byte {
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

// asked is a question, and what it means.
type asked struct {
	where []string
	holds func(s *session) bool
}

func (w *world) anyQuestion() asked {
	user, age, tag := fmt.Sprint("u", w.rng.IntN(5)), w.rng.IntN(100), w.rng.IntN(4)
	return []asked{
		{[]string{"user=" + user}, func(s *session) bool { return s.User == user }},
		{[]string{fmt.Sprint("age>=", age)}, func(s *session) bool { return s.Age >= age }},
		{[]string{fmt.Sprint("age>", age), fmt.Sprint("age<", age+20)}, func(s *session) bool { return s.Age > age && s.Age < age+20 }},
		{[]string{fmt.Sprint("tags=", tag), "user=" + user}, func(s *session) bool { return s.User == user && slices.Contains(s.Tags, tag) }},
	}[w.rng.IntN(4)]
}

// index adds indexes of all fields, which Step has to build.
func (w *world) index(fields ...string) {
	w.t.Helper()
	top := *w.Topology.Load()
	var err error
	if top.FeatureLevel() < topology.MaxFeatureLevel {
		if top, err = top.RaiseFeatureLevel(topology.MaxFeatureLevel); err != nil {
			w.t.Fatal(err)
		}
		w.SetTopology(w.t, top)
	}
	for _, f := range fields {
		if top, err = w.Topology.Load().AddIndex(nil, f); err != nil {
			w.t.Fatal(err)
		}
		w.SetTopology(w.t, top)
	}
	w.build()
}

// build has all nodes do all that they have to do for the indexes.
func (w *world) build() {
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

// matching leaves of what was there only what a question is about.
func (w *world) matching(q *asked) {
	for _, was := range w.seen {
		for i := range was {
			var s session
			if json.Unmarshal([]byte(was[i].value), &s) != nil || !q.holds(&s) {
				was[i] = held{}
			}
		}
	}
}

// Whatever is written, deleted and expires, also while it is asked, whichever replica misses some
// of it, while buckets move, and whenever indexes are tidied: a question finds what a plain scan
// would have found.
func TestQuestionsFindWhatTheModelHolds(t *testing.T) {
	for seed := range uint64(8) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(seed, 5)), now: map[string]held{}}
				w.value = w.anySession
				some := func(n int) {
					for range n {
						if seed%2 == 0 && w.rng.IntN(20) == 0 {
							w.deafen()
						}
						w.Now.Add(int64(w.rng.IntN(3)))
						w.change()
						if w.rng.IntN(100) == 0 {
							if err := w.Nodes[w.rng.IntN(3)].Indexes.CollectGarbage(t.Context()); err != nil {
								t.Fatal(err)
							}
						}
					}
				}
				some(300) // these are there before the indexes
				if seed%2 == 1 {
					w.alwaysWritable("d:")
				}
				w.index("user", "age", "tags")
				some(300)
				for round := range 10 {
					asked := w.anyQuestion()
					q := unkai.List{Values: true, Limit: 1 + w.rng.IntN(30), Where: asked.where}
					prefix := [...]string{"", "a:", "b:1"}[w.rng.IntN(3)]
					if prefix != "" {
						q.Prefixes = [][]byte{[]byte(prefix)}
					}
					w.begin()
					found := w.list(q, func() {
						some(w.rng.IntN(20))
						if round == 5 && len(w.Nodes) == 3 {
							for _, n := range w.Nodes {
								n.DropsReplicaCalls.Store(false)
							}
							w.StartAttach(t)
							w.build()
						} else if round >= 5 && w.rng.IntN(4) == 0 {
							w.RunMigrators(t, time.Duration(w.rng.IntN(300))*time.Millisecond)
							w.advance()
						}
					})
					w.matching(&asked)
					w.judge(found, prefix)
				}
			})
		})
	}
}

// counting counts the entries of indexes that are read.
type counting struct {
	store.Engine
	entries atomic.Int64
}

func (c *counting) ScanCandidates(from store.Candidate, last store.Term) iter.Seq2[store.Candidate, error] {
	return func(yield func(store.Candidate, error) bool) {
		for x, err := range c.Engine.ScanCandidates(from, last) {
			if c.entries.Add(1); !yield(x, err) {
				return
			}
		}
	}
}

// All keys are found, each once, and in small pages too the index is not read for each.
func TestBroadQuestionsReadLittleAgain(t *testing.T) {
	const keys = 5000
	var engine *counting
	w := &world{t: t, Cluster: nodetest.New(t, 1, 16, func(e store.Engine) store.Engine {
		engine = &counting{Engine: e}
		return engine
	})}
	w.index("age")
	for i := range keys {
		w.Accept(t, w.Nodes[0], fmt.Sprint("k", i), fmt.Sprintf(`{"age":%d}`, i%100), 1<<20)
	}
	for where, want := range map[string]int{"age>=0": keys, "age<50": keys / 2, "age>=98": keys / 50} {
		engine.entries.Store(0)
		found := map[string]bool{}
		for q := (unkai.List{Where: []string{where}, Limit: 50}); ; {
			p, err := w.Nodes[0].Lister.ListPage(t.Context(), &q)
			if err != nil {
				t.Fatal(err)
			}
			for i := range p.Keys {
				if found[string(p.Keys[i].Key)] {
					t.Fatalf("%s: %s comes twice", where, p.Keys[i].Key)
				}
				found[string(p.Keys[i].Key)] = true
			}
			if q.First = p.Next; p.Done {
				break
			}
		}
		if n := engine.entries.Load(); len(found) != want || n > keys {
			t.Errorf("%s: %d keys are found, want %d, and %d entries were read", where, len(found), want, n)
		}
	}
}

// Where a page ends does not tell whether others, whose keys may not be read, have such values.
func TestPagesDoNotTellOfOthers(t *testing.T) {
	w := &world{Cluster: nodetest.New(t, 1, 16), t: t}
	w.index("user")
	for _, key := range []string{"mine:1", "mine:2"} {
		w.Accept(t, w.Nodes[0], key, `{"user":"joe"}`, 1<<20)
	}
	pages := func() (all []uint64) {
		for q := (unkai.List{Where: []string{"user=joe"}, Prefixes: [][]byte{[]byte("mine:")}, Limit: 1}); ; {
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
	alone := pages()
	for i := range 5000 {
		w.Accept(t, w.Nodes[0], fmt.Sprint("other:", i), `{"user":"joe"}`, 1<<20)
	}
	if got := pages(); !slices.Equal(got, alone) {
		t.Errorf("the pages end at %x, and alone at %x", got, alone)
	}
}

// What was acknowledged stands while a later change is in doubt. A replica that has accepted that one
// still names the key by what it held before: another one that holds it may be asked only when it
// is read.
func TestAQuestionInDoubt(t *testing.T) {
	w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 1))}
	w.index("user")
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
	w.Nodes[2].Lister.RunBatch = func(b *unkai.Batch) { w.Nodes[2].Coordinator.Do(b) }
	p, err := w.Nodes[2].Lister.ListPage(t.Context(), &unkai.List{Where: []string{"user=joe"}})
	if err != nil || len(p.Keys) != 1 {
		t.Errorf("%d keys are found, %v", len(p.Keys), err)
	}
}

// Who asks for what has no index is told so at once, and who asks too early that it is being built.
func TestQuestionsWithoutAnIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := &world{Cluster: nodetest.New(t, 3, 16), t: t, rng: rand.New(rand.NewPCG(1, 1))}
		w.index()
		ask := func(prefix string, where ...string) error {
			_, err := w.Nodes[0].Lister.ListPage(t.Context(), &unkai.List{Prefixes: [][]byte{[]byte(prefix)}, Where: where})
			return err
		}
		for _, c := range [][2]string{{"user=joe", "unkai index add s: user"}, {"a b=c", "invalid field name"}, {"user", "invalid condition"}} {
			if err := ask("s:", c[0]); !errors.Is(err, unkai.ErrQuestion) || !strings.Contains(err.Error(), c[1]) {
				t.Errorf("%s: %v", c[0], err)
			}
		}
		top, err := w.Topology.Load().AddIndex([]byte("s:"), "user")
		if err != nil {
			t.Fatal(err)
		}
		w.SetTopology(t, top)
		if err := ask("s:", "user=joe"); err == nil || !strings.Contains(err.Error(), "still being built") || strings.Contains(err.Error(), "\n") {
			t.Errorf("while it is being built: %v", err)
		}
		w.build()
		if err := ask("s:1", "user=joe"); err != nil {
			t.Error(err)
		}
		if err := ask("", "user=joe"); !errors.Is(err, unkai.ErrQuestion) || !strings.Contains(err.Error(), `start with "s:"`) {
			t.Errorf("with another prefix: %v", err)
		}
	})
}
