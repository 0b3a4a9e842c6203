package backup

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"unkai"
	"unkai/internal/core/ring"
)

// This file decides whether a run has found a loss, which may be an operator's or an application's mistake. It
// compares an earlier backup with the new one, key by key, so that new keys cannot hide the lost ones. A key of the
// earlier backup is expected unless it has expired or is in a cache.

// Loss reports that too many expected keys of one class have vanished.
type Loss struct {
	KeyClass
	Expected, Vanished int64

	added int64 // The keys that only the new backup has
}

// KeyClass is a set of keys that is judged on its own, so that a large one cannot hide the loss of a small one.
type KeyClass struct {
	Namespace string // The prefix, which is empty for the keys outside of namespaces
	HasTTL    bool
}

// minVanished is the number of keys below which a proportion may be due to chance.
const minVanished = 20

// isLarge reports whether ordinary deletes are unlikely to explain the vanished keys.
//
// Users log out and empty their carts, so most keys with a TTL can vanish between two runs, but not almost all. Other
// keys are meant to last. For those, a smaller loss also counts if no new keys make up for it, because a run may
// see only the first half of a long delete.
func (l *Loss) isLarge() bool {
	if l.HasTTL {
		return l.Vanished >= minVanished && 10*l.Vanished > 9*l.Expected
	}
	hasShrunk := l.Vanished >= minVanished && 4*(l.Vanished-l.added) > l.Expected
	return hasShrunk || 2*l.Vanished > l.Expected
}

// lossCounter compares the parts of an earlier backup with those of a run. It is safe for concurrent use.
type lossCounter struct {
	earlier *Directory
	// isCache has the namespaces of both backups, so that a namespace counts even if it was removed with its keys.
	isCache map[string]bool
	lengths []int // Of those prefixes, in ascending order

	mu     sync.Mutex
	counts map[KeyClass]*Loss
}

func newLossCounter(earlier *Directory, current *Settings) *lossCounter {
	c := &lossCounter{earlier: earlier, isCache: map[string]bool{}, counts: map[KeyClass]*Loss{}}
	for _, s := range []*Settings{earlier.Manifest.Settings, current} {
		for _, ns := range cmp.Or(s, new(Settings)).Namespaces {
			c.isCache[ns.Prefix] = c.isCache[ns.Prefix] || ns.Evict
			c.lengths = append(c.lengths, len(ns.Prefix))
		}
	}
	slices.Sort(c.lengths)
	c.lengths = slices.Compact(c.lengths)
	return c
}

// findNamespace returns the longest prefix of key that is a namespace.
func (c *lossCounter) findNamespace(key []byte) (prefix []byte, isCache bool) {
	for _, n := range slices.Backward(c.lengths) {
		prefix = key[:min(n, len(key))]
		if isCache, exists := c.isCache[string(prefix)]; exists {
			return prefix, isCache
		}
	}
	return nil, false
}

// countPart compares one part with its new files in dir. now is the cluster time after those were read.
func (c *lossCounter) countPart(part int, dir *Directory, files []manifestEntry, now int64) {
	earlierFiles := c.earlier.Manifest.Files[part]
	if len(earlierFiles) == 0 {
		return
	}
	counts := map[KeyClass]*Loss{}
	countOf := func(k *unkai.Listed) *Loss { // It returns nil for a key that may vanish
		prefix, isCache := c.findNamespace(k.Key)
		hasTTL := k.Item.Expiry != 0
		if isCache || (hasTTL && k.Item.Expiry <= now) {
			return nil
		}
		return findLoss(counts, KeyClass{string(prefix), hasTTL})
	}
	missing := map[uint64]*Loss{} // By the digest of the key
	c.earlier.visitKeys(part, earlierFiles, func(k *unkai.Listed) {
		if l := countOf(k); l != nil {
			l.Expected++
			missing[ring.Digest(k.Key)] = l
		}
	})
	if slices.Equal(files, earlierFiles) {
		clear(missing)
	} else {
		dir.visitKeys(part, files, func(k *unkai.Listed) {
			if digest := ring.Digest(k.Key); missing[digest] != nil {
				delete(missing, digest)
			} else if l := countOf(k); l != nil {
				l.added++
			}
		})
	}
	for _, l := range missing {
		l.Vanished++
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for class, l := range counts {
		sum := findLoss(c.counts, class)
		sum.Expected += l.Expected
		sum.Vanished += l.Vanished
		sum.added += l.added
	}
}

func findLoss(counts map[KeyClass]*Loss, class KeyClass) *Loss {
	l := counts[class]
	if l == nil {
		l = &Loss{KeyClass: class}
		counts[class] = l
	}
	return l
}

// listLosses returns the large losses, sorted by namespace. Call it after all parts are counted.
func (c *lossCounter) listLosses() []*Loss {
	large := slices.DeleteFunc(slices.Collect(maps.Values(c.counts)), func(l *Loss) bool { return !l.isLarge() })
	slices.SortFunc(large, func(a, b *Loss) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), cmp.Compare(b.Vanished, a.Vanished))
	})
	return large
}

// visitKeys passes the readable keys of a part's files to visit, which must not keep them.
func (d *Directory) visitKeys(part int, files []manifestEntry, visit func(*unkai.Listed)) {
	it := d.newPartIterator(part, files)
	defer func() { _ = it.Close() }() // only read
	it.reusesKey = true
	for k, err := it.Next(); err == nil; k, err = it.Next() {
		visit(k)
	}
}
