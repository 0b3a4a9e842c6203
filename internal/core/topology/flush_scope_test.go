package topology

import (
	"math/rand/v2"
	"strings"
	"testing"

	"unkai/internal/core/kv"
)

var nestedNames = []string{"", "a", "aa", "aab", "aabb", "ab", "abb", "b", "ba", "c"}

func randomScope(r *rand.Rand) FlushScope {
	prefix := nestedNames[r.IntN(3)]
	scope := FlushScope{Prefix: []byte(prefix)}
	for _, name := range nestedNames {
		if strings.HasPrefix(name, prefix) && r.IntN(3) == 0 {
			scope.Parts = append(scope.Parts, FlushPart{Prefix: []byte(name), IsSpared: scope.Covers([]byte(name))})
		}
	}
	return scope
}

// A key's flush epoch is that of the last flush that covered it, whichever flushes have spared it since.
func TestSparedKeysKeepTheirFlushEpoch(t *testing.T) {
	top, want := newFlushTopology(t), map[string]kv.Epoch{}
	r := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		scope := randomScope(r)
		at := int64(r.IntN(2))
		top = reload(t)(top.FlushKeys(scope, at))
		if next, isDue := top.RunDueFlushes(at); isDue {
			top = reload(t)(next, nil)
		}
		for _, name := range nestedNames {
			key := []byte(name + "!")
			if scope.Covers(key) {
				want[name] = top.Epoch
			}
			if e := want[name]; top.IsFlushed(key, e) || e > 0 && !top.IsFlushed(key, e-1) {
				t.Fatalf("after %+v, %s has flush epoch %d, want %d", scope, key, top.FlushEpochOf(key), e)
			}
		}
	}
}

func TestScopeIsRestrictedToCaches(t *testing.T) {
	r := rand.New(rand.NewPCG(3, 4))
	for range 1000 {
		next := newFlushTopology(t).cloneNext()
		for _, name := range nestedNames {
			if r.IntN(3) > 0 {
				continue
			}
			ns := Namespace{Prefix: []byte(name), R: 1, W: 1, Evict: r.IntN(2) == 0}
			next.Namespaces = append(next.Namespaces, ns)
		}
		top, scope := reload(t)(next, nil), randomScope(r)
		caches, coversKeys := top.RestrictToCaches(scope)
		if !caches.isValid() {
			t.Fatalf("%+v is invalid", caches)
		}
		for _, name := range nestedNames {
			key := []byte(name + "!")
			if got := coversKeys && caches.Covers(key); got != (scope.Covers(key) && top.IsEvictable(key)) {
				t.Fatalf("%+v within %+v: %s is covered: %t", scope, top.Namespaces, key, got)
			}
		}
	}
}

func TestDelayedFlushObeysCacheDeclaredSince(t *testing.T) {
	for _, scope := range []FlushScope{{}, {Parts: []FlushPart{{Prefix: []byte("b"), IsSpared: true}}}} {
		top := reload(t)(newFlushTopology(t).FlushKeys(scope, 5))
		top = reload(t)(top.UpdateNamespace([]byte("cache:"), NamespaceUpdate{Evict: new(true)}, 0))
		next, _ := top.RunDueFlushes(5)
		due := reload(t)(next, nil)
		if !due.IsFlushed([]byte("cache:1"), top.Epoch) || due.IsFlushed([]byte("session"), top.Epoch) {
			t.Errorf("%+v has left %+v", scope, due.FlushTable)
		}
		if at := due.NextFlushTime(); at != 0 {
			t.Errorf("%+v is still scheduled for %d", scope, at)
		}
	}
}

// A delayed flush of a cache removes no key that has become durable.
func TestDelayedFlushEndsWithItsCache(t *testing.T) {
	cache, durable := NamespaceUpdate{Evict: new(true)}, NamespaceUpdate{Evict: new(false)}
	update := func(prefix string, u NamespaceUpdate) func(*Topology) (Topology, error) {
		return func(top *Topology) (Topology, error) { return top.UpdateNamespace([]byte(prefix), u, 0) }
	}
	remove := func(top *Topology) (Topology, error) { return top.RemoveNamespace([]byte("a:"), 0) }
	for name, c := range map[string]struct {
		cache, scope string
		change       func(*Topology) (Topology, error)
		isFlushed    bool // The key a:b:1
	}{
		"durable":               {"a:", "a:", update("a:", durable), false},
		"removed":               {"a:", "a:", remove, false},
		"durable part":          {"a:", "a:b:", update("a:b:", durable), false},
		"all keys":              {"", "", update("", durable), false},
		"other namespace":       {"a:", "a:", update("a:c:", durable), true},
		"flush of durable keys": {"c:", "a:", update("c:", durable), true},
	} {
		top := reload(t)(newFlushTopology(t).UpdateNamespace([]byte(c.cache), cache, 0))
		top = reload(t)(top.FlushKeys(FlushScope{Prefix: []byte(c.scope)}, 5))
		top = reload(t)(c.change(top))
		written := top.Epoch
		if next, isDue := top.RunDueFlushes(5); isDue {
			top = reload(t)(next, nil)
		}
		if got := top.IsFlushed([]byte("a:b:1"), written); got != c.isFlushed {
			t.Errorf("%s: the key is flushed: %t", name, got)
		}
	}
}

// The caches of two users can have no common prefix, so their scopes differ only in their parts.
func TestFlushReplacesOnlyDelayedFlushOfSameKeys(t *testing.T) {
	scopeOf := func(first, second string) FlushScope {
		return FlushScope{Parts: []FlushPart{{IsSpared: true}, {Prefix: []byte(first)}, {Prefix: []byte(second)}}}
	}
	top := reload(t)(newFlushTopology(t).FlushKeys(scopeOf("a1", "a2"), 5))
	top = reload(t)(top.FlushKeys(scopeOf("b1", "b2"), 0))
	if at := top.NextFlushTime(); at != 5 {
		t.Errorf("after a flush of other keys, the next flush is at %d", at)
	}
	top = reload(t)(top.FlushKeys(scopeOf("a1", "a2"), 0))
	if at := top.NextFlushTime(); at != 0 {
		t.Errorf("after a flush of the same keys, the next flush is at %d", at)
	}
}
