package embed

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/client"
	"unkai/internal/core/kv"
	"unkai/internal/test/testenv"
)

// target is an implementation under test.
type target struct {
	*client.Client
	node   *Node  // A node of the same cluster, for setup
	prefix string // Separates the keys of different tests
}

// Prefixes with a namespace or an index.
const (
	eventualPrefix = "cart:"
	indexedPrefix  = "user:"
	cachePrefix    = "cache:"
	cappedPrefix   = "capped:"
)

// TestConformance runs the same tests on a standalone embedded node, an embedded cluster member and
// the network client.
func TestConformance(t *testing.T) {
	testenv.SkipIfShortUnlessRace(t)
	t.Parallel()
	standalone, c := openSmall(t, t.TempDir(), Options{}), startCluster(t)
	for _, n := range []*Node{standalone, c.node, standalone} { // Repeating the setup has no effect
		must(t, n.SetNamespace(t.Context(), eventualPrefix, 1, 1))
		must(t, n.AddIndex(t.Context(), indexedPrefix, "age"))
		must(t, n.AddIndex(t.Context(), eventualPrefix, "items"))
		must(t, n.SetNamespaceLimits(t.Context(), cachePrefix, NamespaceLimits{Evict: true}))
		must(t, n.SetNamespaceLimits(t.Context(), cappedPrefix, NamespaceLimits{MaxTTL: time.Hour}))
	}
	eventually(t, "every coordinator applies the limits", func() error {
		for i := range 8 * testBuckets {
			item, err := c.node.Update(t.Context(), fmt.Sprint(cappedPrefix, i), appendByte)
			if err != nil || item.Expires.IsZero() {
				return errors.Join(errors.New("a key has no TTL"), err)
			}
		}
		return nil
	})
	for name, tg := range map[string]target{
		"standalone": {Client: standalone.Client, node: standalone},
		"member":     {Client: c.node.Client, node: c.node},
		"network":    {Client: c.dial(t, c.login), node: c.node},
	} {
		for testName, test := range map[string]func(*testing.T, target){
			"Writes": testWrites, "Counters": testCounters, "TTL": testTTL, "Limits": testLimits, "BinaryKeys": testBinaryKeys,
			"Listing": testListing, "Find": testFind, "Update": testUpdate, "Siblings": testSiblings, "Canceled": testCanceled,
			"Cache": testCache, "TouchDuringUpdate": testTouchDuringUpdate, "MaxTTL": testMaxTTL, "ExtremeTimes": testExtremeTimes,
			"SwapOfSibling": testSwapOfSibling, "TouchBeforeSwap": testTouchBeforeSwap, "Unindexed": testUnindexed,
		} {
			tg.prefix = name + "/" + testName + "/"
			t.Run(name+"/"+testName, func(t *testing.T) { test(t, tg) })
		}
	}
	t.Run("network/Access", func(t *testing.T) { testAccess(t, c) })
	t.Run("LinearizableUnderKills", func(t *testing.T) { testLinearizableUnderKills(t, c) })
	t.Run("LostQuorum", func(t *testing.T) { testLostQuorum(t, c) })
}

func wantError(t *testing.T, err error, want ...error) {
	t.Helper()
	for _, w := range want {
		if !errors.Is(err, w) {
			t.Fatalf("got error %v, want %v", err, w)
		}
	}
}

// wantInvalid checks for the error of an invalid argument, which matches none of the typed errors.
func wantInvalid(t *testing.T, err error) {
	t.Helper()
	typed := []error{client.ErrNotFound, client.ErrConflict, client.ErrNotApplied, client.ErrInDoubt}
	if err == nil || slices.ContainsFunc(typed, func(e error) bool { return errors.Is(err, e) }) {
		t.Fatalf("got error %v, want an invalid argument", err)
	}
}

func (tg target) wantValue(t *testing.T, key, want string) client.Item {
	t.Helper()
	item, err := tg.Get(t.Context(), key)
	if err != nil || item.Key != key || string(item.Value) != want {
		t.Fatalf("Get(%q) = %q: %.40q, %v; want %.40q", key, item.Key, item.Value, err, want)
	}
	return item
}

func newItem(key, value string) client.Item { return client.Item{Key: key, Value: []byte(value)} }

func errorOf[T any](_ T, err error) error { return err }

func collect[T any](seq iter.Seq2[T, error]) (all []T, err error) {
	for v, err := range seq {
		if err != nil {
			return all, err
		}
		all = append(all, v)
	}
	return all, nil
}

func testWrites(t *testing.T, tg target) {
	ctx, key := t.Context(), tg.prefix+"k"
	wantError(t, errorOf(tg.Get(ctx, key)), client.ErrNotFound)
	wantError(t, tg.Delete(ctx, key), client.ErrNotFound)
	must(t, tg.Add(ctx, client.Item{Key: key, Value: []byte("one"), Flags: math.MaxUint32}))
	wantError(t, tg.Add(ctx, newItem(key, "two")), client.ErrConflict)
	first := tg.wantValue(t, key, "one")
	if first.Flags != math.MaxUint32 || first.CAS == 0 || !first.Expires.IsZero() {
		t.Errorf("got %+v", first)
	}
	copy(first.Value, "two") // A returned value belongs to the caller
	tg.wantValue(t, key, "one")
	must(t, tg.CompareAndSwap(ctx, first))
	wantError(t, tg.CompareAndSwap(ctx, first), client.ErrConflict)
	wantInvalid(t, tg.CompareAndSwap(ctx, newItem(key, "no CAS")))
	tg.wantValue(t, key, "two")
	must(t, tg.Set(ctx, client.Item{Key: key}))
	last := tg.wantValue(t, key, "")
	must(t, tg.Delete(ctx, key))
	wantError(t, tg.CompareAndSwap(ctx, last), client.ErrNotFound)
}

func testCounters(t *testing.T, tg target) {
	ctx, key := t.Context(), tg.prefix+"n"
	wantError(t, errorOf(tg.Incr(ctx, key, 1)), client.ErrNotFound)
	must(t, tg.Set(ctx, newItem(key, "10")))
	for _, step := range []struct {
		delta int64
		want  uint64
	}{{5, 15}, {0, 15}, {-6, 9}, {math.MinInt64, 0}, {math.MaxInt64, math.MaxInt64}, {math.MaxInt64, math.MaxUint64 - 1}, {3, 1}} {
		if got, err := tg.Incr(ctx, key, step.delta); err != nil || got != step.want {
			t.Fatalf("Incr(%d) = %d, %v; want %d", step.delta, got, err, step.want)
		}
	}
	must(t, tg.Set(ctx, newItem(key, "text")))
	wantInvalid(t, errorOf(tg.Incr(ctx, key, 1)))
}

func testTTL(t *testing.T, tg target) {
	ctx, key := t.Context(), tg.prefix+"k"
	wantTTL := func(want time.Duration) client.Item {
		t.Helper()
		item := tg.wantValue(t, key, "v")
		if got := time.Until(item.Expires); (got - want).Abs() > waitTimeout {
			t.Fatalf("the item expires in %v, want %v", got, want)
		}
		return item
	}
	wantError(t, tg.Touch(ctx, key, time.Hour), client.ErrNotFound)
	wantInvalid(t, tg.Set(ctx, client.Item{Key: key, TTL: -1}))
	must(t, tg.Set(ctx, client.Item{Key: key, Value: []byte("v"), TTL: time.Hour}))
	before := wantTTL(time.Hour)
	must(t, tg.CompareAndSwap(ctx, before))
	if after := wantTTL(time.Hour); !after.Expires.Equal(before.Expires) {
		t.Errorf("writing an item back moved its expiration time from %v to %v", before.Expires, after.Expires)
	}
	const long = 90 * 24 * time.Hour // memcached reads more than 30 days as an absolute time
	must(t, tg.Touch(ctx, key, long))
	wantTTL(long)
	must(t, tg.Touch(ctx, key, 0))
	if item := tg.wantValue(t, key, "v"); !item.Expires.IsZero() {
		t.Errorf("the item still expires at %v", item.Expires)
	}
	must(t, tg.Touch(ctx, key, time.Millisecond))
	eventually(t, "the key expires", func() error {
		if _, err := tg.Get(ctx, key); !errors.Is(err, client.ErrNotFound) {
			return errors.Join(errors.New("the key is not reported as missing"), err)
		}
		return nil
	})
	must(t, tg.Set(ctx, client.Item{Key: key, Expires: time.Unix(1000, 0)}))
	wantError(t, errorOf(tg.Get(ctx, key)), client.ErrNotFound)
}

// In a cache, a Set of a value that is too large removes the old value. Other writes keep it.
func testCache(t *testing.T, tg target) {
	ctx, key := t.Context(), cachePrefix+tg.prefix
	must(t, tg.Set(ctx, newItem(key, "old")))
	tooLarge := newItem(key, strings.Repeat("x", 1<<20+1))
	tooLarge.CAS = tg.wantValue(t, key, "old").CAS
	wantInvalid(t, tg.CompareAndSwap(ctx, tooLarge))
	tg.wantValue(t, key, "old")
	for _, value := range [][]byte{tooLarge.Value, make([]byte, 2*kv.MaxValueLen)} {
		must(t, tg.Set(ctx, newItem(key, "old")))
		wantInvalid(t, tg.Set(ctx, client.Item{Key: key, Value: value}))
		if _, err := tg.Get(ctx, key); !errors.Is(err, client.ErrNotFound) {
			t.Errorf("got error %v, want ErrNotFound", err)
		}
	}
}

func testLimits(t *testing.T, tg target) {
	ctx, key := t.Context(), tg.prefix+strings.Repeat("k", kv.MaxKeyLen-len(tg.prefix))
	largest := strings.Repeat("\r\nEN", 1<<20/4)
	must(t, tg.Set(ctx, newItem(key, largest)))
	wantInvalid(t, tg.Set(ctx, newItem(key, largest+"x")))
	tg.wantValue(t, key, largest)
	for _, invalid := range []string{"", key + "k"} {
		wantInvalid(t, tg.Set(ctx, newItem(invalid, "v")))
		wantInvalid(t, errorOf(tg.GetMulti(ctx, []string{key, invalid})))
	}
}

func testBinaryKeys(t *testing.T, tg target) {
	prefix := tg.prefix + "\x00 \xff"
	keys := []string{prefix, prefix + "\r\nflush_all\r\n", prefix + "雲海", prefix + strings.Repeat("\x80", kv.MaxKeyLen-len(prefix))}
	slices.Sort(keys)
	for _, key := range keys {
		must(t, tg.Set(t.Context(), newItem(key, key)))
		tg.wantValue(t, key, key)
	}
	listed, err := collect(tg.Keys(t.Context(), prefix))
	if slices.Sort(listed); err != nil || !slices.Equal(listed, keys) {
		t.Errorf("Keys = %q, %v; want %q", listed, err, keys)
	}
}

func testListing(t *testing.T, tg target) {
	keys := make([]string, 1500) // More than one page, and more than one batch of GetMulti
	for i := range keys {
		keys[i] = fmt.Sprintf("%s%04d", tg.prefix, i)
	}
	for chunk := range slices.Chunk(keys, 100) { // One long batch can time out under the race detector
		var batch kv.Batch
		for _, key := range chunk {
			*batch.Add() = kv.Op{Kind: kv.Set, Key: []byte(key), Value: []byte(key)}
		}
		tg.node.backend.Do(context.Background(), &batch)
		for i := range chunk {
			must(t, batch.Results[i].Err)
		}
	}
	listed, err := collect(tg.Keys(t.Context(), tg.prefix))
	if slices.Sort(listed); err != nil || !slices.Equal(listed, keys) {
		t.Fatalf("Keys returned %d of %d keys and error %v", len(listed), len(keys), err)
	}
	for _, err := range tg.Keys(t.Context(), tg.prefix) {
		must(t, err)
		break // The runtime panics if the iterator continues
	}
	items, err := tg.GetMulti(t.Context(), append(listed, tg.prefix+"missing", keys[0]))
	if err != nil || len(items) != len(keys) {
		t.Fatalf("GetMulti returned %d of %d items and error %v", len(items), len(keys), err)
	}
	for key, item := range items {
		if item.Key != key || string(item.Value) != key {
			t.Fatalf("GetMulti returned %+v for %q", item, key)
		}
	}
}

func testFind(t *testing.T, tg target) {
	ctx, prefix := t.Context(), indexedPrefix+tg.prefix
	for _, age := range []int{17, 18, 65} {
		must(t, tg.Set(ctx, client.Item{Key: prefix + strconv.Itoa(age), Value: fmt.Appendf(nil, `{"age":%d}`, age), Flags: 7, TTL: time.Hour}))
	}
	found, err := collect(tg.Find(ctx, prefix, "age>=18", "age<65"))
	if err != nil || len(found) != 1 {
		t.Fatalf("Find = %+v, %v", found, err)
	}
	if got, want := found[0], tg.wantValue(t, prefix+"18", `{"age":18}`); got.Key != want.Key || !bytes.Equal(got.Value, want.Value) ||
		got.Flags != want.Flags || got.CAS != want.CAS || !got.Expires.Equal(want.Expires) {
		t.Errorf("Find returned %+v, and Get returned %+v", got, want)
	}
	if all, err := collect(tg.Find(ctx, prefix)); err != nil || len(all) != 3 {
		t.Errorf("Find without conditions = %+v, %v", all, err)
	}
	wantInvalid(t, errorOf(collect(tg.Find(ctx, prefix, "unindexed=1"))))
	wantInvalid(t, errorOf(collect(tg.Find(ctx, prefix, "no operator\r\n"))))
}

func testUpdate(t *testing.T, tg target) {
	const writers, updates = 4, 5
	key := tg.prefix + "k"
	var wg sync.WaitGroup
	for range writers {
		wg.Go(func() {
			for range updates {
				if _, err := tg.Update(t.Context(), key, appendByte); err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	tg.wantValue(t, key, strings.Repeat("x", writers*updates))
	abort := errors.New("abort")
	wantError(t, errorOf(tg.Update(t.Context(), key, func([]client.Item) (client.Item, error) { return client.Item{}, abort })), abort)
	stored, err := tg.Update(t.Context(), key, appendByte)
	must(t, err)
	must(t, tg.CompareAndSwap(t.Context(), stored)) // Update returns the new CAS
	tg.wantValue(t, key, strings.Repeat("x", writers*updates+1))
}

func appendByte(current []client.Item) (item client.Item, _ error) {
	if len(current) > 0 {
		item = current[0]
	}
	item.Value = append(item.Value, 'x')
	return item, nil
}

func testUnindexed(t *testing.T, tg target) {
	ctx := t.Context()
	for prefix, condition := range map[string]string{indexedPrefix + tg.prefix: "age=7",
		eventualPrefix + tg.prefix: "items=7"} {
		must(t, tg.Set(ctx, newItem(prefix+"a:plain", `{"age":7,"items":7}`)))
		must(t, tg.Set(ctx, newItem(prefix+"a:other", `{}`)))
		must(t, tg.Set(ctx, newItem(prefix+"b:compressed", "\x1f\x8b\x08")))
		find := func(prefix string) error {
			found, err := collect(tg.Find(ctx, prefix, condition))
			if len(found) != 1 {
				t.Errorf("Find(%s) = %+v, %v", prefix, found, err)
			}
			return err
		}
		wantError(t, find(prefix), client.ErrUnindexed)
		must(t, find(prefix+"a:"))
		must(t, tg.Delete(ctx, prefix+"b:compressed"))
		eventually(t, "no replica has the value", func() error { return find(prefix) })
	}
}

func testSiblings(t *testing.T, tg target) {
	key := eventualPrefix + tg.prefix
	// Store the siblings directly, as a restore does, instead of partitioning the network.
	batch := kv.Batch{Ops: []kv.Op{{Kind: kv.Set, Key: []byte(key), Value: []byte("a"), Beside: []kv.Item{{Value: []byte("b")}, {Value: []byte("c")}}}}}
	tg.node.backend.Do(context.Background(), &batch)
	tg.wantValue(t, key, "a")
	for _, wantSiblings := range []int{3, 1} {
		var seen int
		must(t, errorOf(tg.Update(t.Context(), key, func(current []client.Item) (merged client.Item, _ error) {
			seen = len(current)
			for _, item := range current {
				merged.Value = append(merged.Value, item.Value...)
			}
			slices.Sort(merged.Value)
			return merged, nil
		})))
		if seen != wantSiblings {
			t.Errorf("Update passed %d items, want %d", seen, wantSiblings)
		}
		tg.wantValue(t, key, "abc")
	}
}

// describeValues returns an item's value, followed by those of its siblings.
func describeValues(item client.Item) string {
	text := string(item.Value)
	for _, sibling := range item.Siblings {
		text += " " + string(sibling.Value)
	}
	return text
}

func testSwapOfSibling(t *testing.T, tg target) {
	ctx, key := t.Context(), eventualPrefix+tg.prefix
	const egg, milk, tea, rice = `{"items":"egg"}`, `{"items":"milk"}`, `{"items":"tea"}`, `{"items":"rice"}`
	both := kv.Op{Kind: kv.Set, Key: []byte(key), Value: []byte(egg), Beside: []kv.Item{{Value: []byte(milk)}}}
	tg.node.backend.Do(ctx, &kv.Batch{Ops: []kv.Op{both}})
	swap := func(item client.Item, wantRead, value string) {
		t.Helper()
		if got := describeValues(item); got != wantRead {
			t.Fatalf("read %s, want %s", got, wantRead)
		}
		item.Value = []byte(value)
		must(t, tg.CompareAndSwap(ctx, item))
		wantError(t, tg.CompareAndSwap(ctx, item), client.ErrConflict)
	}
	findOne := func(conditions ...string) client.Item {
		t.Helper()
		found, err := collect(tg.Find(ctx, key, conditions...))
		if err != nil || len(found) != 1 {
			t.Fatalf("Find = %+v, %v", found, err)
		}
		return found[0]
	}
	swap(findOne("items=milk"), milk+" "+egg, tea)
	swap(tg.wantValue(t, key, tea), tea+" "+egg, rice)
	swap(findOne(), rice+" "+egg, milk)
	items, err := tg.GetMulti(ctx, []string{key})
	must(t, err)
	swap(items[key].Siblings[0], egg, tea)
	if got := describeValues(tg.wantValue(t, key, tea)); got != tea+" "+milk {
		t.Errorf("the key has %s", got)
	}
}

func testCanceled(t *testing.T, tg target) {
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	for _, err := range callEveryMethod(ctx, tg.Client, tg.prefix) {
		wantError(t, err, client.ErrNotApplied, context.Canceled)
	}
	wantError(t, errorOf(tg.Get(t.Context(), tg.prefix)), client.ErrNotFound)
}

func callEveryMethod(ctx context.Context, c *client.Client, key string) []error {
	item := client.Item{Key: key, CAS: 1}
	return []error{
		errorOf(c.Get(ctx, key)), errorOf(c.GetMulti(ctx, []string{key})), c.Set(ctx, item), c.Add(ctx, item), c.CompareAndSwap(ctx, item),
		c.Delete(ctx, key), errorOf(c.Incr(ctx, key, 1)), c.Touch(ctx, key, 0), errorOf(c.Update(ctx, key, appendByte)),
		errorOf(collect(c.Keys(ctx, key))), errorOf(collect(c.Find(ctx, key))),
	}
}

// testAccess checks TLS, authentication and permissions, which apply only to network clients.
func testAccess(t *testing.T, c *testCluster) {
	ctx := t.Context()
	must(t, c.node.Set(ctx, newItem("public:k", "v")))
	must(t, c.node.Set(ctx, newItem("private:k", "v")))
	for name, change := range map[string]func(*client.Options){
		"a wrong password": func(o *client.Options) { o.Password = "wrong" },
		"no user":          func(o *client.Options) { o.Username, o.Password = "", "" },
		"no TLS":           func(o *client.Options) { o.TLS = nil },
		"another CA":       func(o *client.Options) { _, o.TLS = createCertificate(t) },
	} {
		opts := c.login
		opts.Timeout = time.Second
		change(&opts)
		cl, err := client.Dial(ctx, []string{c.node.ListenAddr()}, opts)
		if err == nil {
			_, err = cl.Get(ctx, "public:k")
			must(t, cl.Close())
		}
		if err == nil || errors.Is(err, client.ErrNotFound) {
			t.Errorf("a client with %s got error %v", name, err)
		}
	}
	opts := c.login
	opts.Username = "reader"
	reader := target{Client: c.dial(t, opts)}
	wantError(t, reader.Set(ctx, newItem("public:k", "changed")), client.ErrNotApplied, client.ErrDenied)
	wantError(t, errorOf(reader.Get(ctx, "private:k")), client.ErrNotApplied, client.ErrDenied)
	if keys, _ := collect(reader.Keys(ctx, "private:")); len(keys) > 0 {
		t.Errorf("the user listed %q", keys)
	}
	reader.wantValue(t, "public:k", "v")
	must(t, reader.Close())
	for _, err := range callEveryMethod(ctx, reader.Client, "public:k") {
		wantError(t, err, client.ErrNotApplied)
	}
}
