package backup

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync"

	"unkai/internal/base/prefixes"
	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
)

// This file decides whether an update has found a loss, which may be an operator's or an application's mistake. It
// compares an earlier backup with the new one, key by key, so that new keys cannot hide the lost ones. A key of the
// earlier backup is expected unless it has expired or is in a cache.

// Loss reports that too many expected keys of one class have vanished.
type Loss struct {
	KeyClass
	Expected, Vanished int64
	// Flushed counts the vanished keys that a flush has covered since the earlier backup started.
	Flushed int64
	// EarlierShrinkage is the Shrinkage of the earlier backup.
	EarlierShrinkage int64

	added int64 // The keys that only the new backup has
}

// KeyClass is a set of keys that is judged on its own, so that a large one cannot hide the loss of a small one.
type KeyClass struct {
	Namespace string `json:"namespace,omitempty"` // The prefix, which is empty for the keys outside of namespaces
	HasTTL    bool   `json:"ttl,omitempty"`
}

// Shrinkage is the number of vanished keys of a class that no new keys have made up for. It adds up over the updates
// until one pins a backup, because each update may see only a small part of a long delete.
type Shrinkage struct {
	KeyClass
	Keys int64 `json:"keys"`
}

func (m *Manifest) shrinkageOf(class KeyClass) int64 {
	for _, s := range m.Shrinkage {
		if s.KeyClass == class {
			return s.Keys
		}
	}
	return 0
}

// minVanished is the number of keys below which a proportion may be due to chance.
const minVanished = 20

func (l *Loss) shrinkage() int64 { return l.EarlierShrinkage + l.Vanished - l.added }

// isLarge reports whether ordinary deletes are unlikely to explain the vanished keys.
//
// Users log out and empty their carts, so most keys with a TTL can vanish between two updates, but not almost all.
// Other keys are meant to last. A smaller loss also counts if no new keys make up for it.
func (l *Loss) isLarge() bool {
	isMany, isShrinking := l.Vanished >= minVanished, l.Vanished > l.added
	// hasShrunkBy reports whether the class has lost more than 1/divisor of the keys that it had when it began to
	// shrink, and at least minKeys. For example, 1000 keys that fall to 850 and then to 700 have shrunk by over 1/4.
	hasShrunkBy := func(divisor, minKeys int64) bool {
		return isShrinking && l.shrinkage() >= minKeys && divisor*l.shrinkage() > l.Expected+l.EarlierShrinkage
	}
	switch {
	case l.Flushed > 0:
		return true
	case l.HasTTL:
		return (isMany && 10*l.Vanished > 9*l.Expected) || hasShrunkBy(2, minVanished)
	case 2*l.Vanished > l.Expected:
		return isMany || isShrinking // An application may replace a few keys every day
	}
	return hasShrunkBy(4, minVanished) || hasShrunkBy(2, 1)
}

// lossCounter compares the parts of an earlier backup with those of an update. It is safe for concurrent use.
type lossCounter struct {
	earlier *Directory
	// isCache has the namespaces of both backups, so that a namespace counts even if it was removed with its keys.
	isCache prefixes.Table[bool]
	flushes prefixes.Table[uint32] // See Settings.Flushes

	mu     sync.Mutex
	counts map[KeyClass]*Loss
}

func newLossCounter(earlier *Directory, current *Settings) *lossCounter {
	isCache := map[string]bool{}
	for _, s := range []*Settings{earlier.Manifest.Settings, current} {
		for _, ns := range cmp.Or(s, new(Settings)).Namespaces {
			isCache[ns.Prefix] = isCache[ns.Prefix] || ns.Evict
		}
	}
	return &lossCounter{
		earlier: earlier,
		isCache: prefixes.NewTable(isCache),
		flushes: prefixes.NewTable(current.flushes()),
		counts:  map[KeyClass]*Loss{},
	}
}

// isFlushed reports whether a flush is known to have covered a key since the earlier backup started.
func (c *lossCounter) isFlushed(key []byte) bool {
	_, epoch := c.flushes.Find(key)
	started := c.earlier.Manifest.FirstEpoch
	return started != 0 && epoch > started
}

// countPart compares one part with its new files in dir. now is the cluster time after those were read.
func (c *lossCounter) countPart(part int, dir *Directory, files []manifestEntry, now int64) {
	earlierFiles := c.earlier.Manifest.Files[part]
	if len(earlierFiles) == 0 {
		return
	}
	counts := map[KeyClass]*Loss{}
	countOf := func(k *kv.Listed) *Loss { // It returns nil for a key that may vanish
		prefix, isCache := c.isCache.Find(k.Key)
		hasTTL := k.Item.Expiry != 0
		if isCache || (hasTTL && k.Item.Expiry <= now) {
			return nil
		}
		return findLoss(counts, KeyClass{string(prefix), hasTTL})
	}
	type expectedKey struct {
		loss      *Loss
		isFlushed bool
	}
	missing := map[uint64]expectedKey{} // By the digest of the key
	c.earlier.visitKeys(part, earlierFiles, func(k *kv.Listed) {
		if l := countOf(k); l != nil {
			l.Expected++
			missing[ring.Digest(k.Key)] = expectedKey{l, c.isFlushed(k.Key)}
		}
	})
	if slices.Equal(files, earlierFiles) {
		clear(missing)
	} else {
		dir.visitKeys(part, files, func(k *kv.Listed) {
			if digest := ring.Digest(k.Key); missing[digest].loss != nil {
				delete(missing, digest)
			} else if l := countOf(k); l != nil {
				l.added++
			}
		})
	}
	for _, k := range missing {
		k.loss.Vanished++
		if k.isFlushed {
			k.loss.Flushed++
		}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for class, l := range counts {
		sum := findLoss(c.counts, class)
		sum.Expected += l.Expected
		sum.Vanished += l.Vanished
		sum.Flushed += l.Flushed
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

// judge returns the large losses and the shrinkage of the other classes, both sorted by namespace. Call it after all
// parts are counted.
func (c *lossCounter) judge() (large []*Loss, carried []Shrinkage) {
	all := slices.SortedFunc(maps.Values(c.counts), func(a, b *Loss) int {
		return cmp.Or(strings.Compare(a.Namespace, b.Namespace), cmp.Compare(b.Vanished, a.Vanished))
	})
	for _, l := range all {
		l.EarlierShrinkage = c.earlier.Manifest.shrinkageOf(l.KeyClass)
		if l.isLarge() {
			large = append(large, l)
		} else if l.shrinkage() > 0 {
			carried = append(carried, Shrinkage{l.KeyClass, l.shrinkage()})
		}
	}
	return large, carried
}

// visitKeys passes the readable keys of a part's files to visit, which must not keep them.
func (d *Directory) visitKeys(part int, files []manifestEntry, visit func(*kv.Listed)) {
	it := d.newPartIterator(part, files)
	it.reusesKey = true
	for k := range it.keys() {
		visit(k)
	}
}
