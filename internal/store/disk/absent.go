package disk

import "bytes"

// absences are the keys of a shard that the pebble was searched for last, in vain. Before a new key
// is written it is looked up three times, and a client's miss is mostly followed by its set.
//
// A key is added only if nothing of it was applied since the search began, and is forgotten when
// something is. The shard's lock guards them.
type absences [32]absence

type absence struct {
	name  name
	key   []byte
	holds bool
}

func (a *absences) of(mixed uint64) *absence { return &a[int(versionOf(mixed))%len(a)] }

func (a *absences) has(n name, key []byte) bool {
	t := a.of(n.mixed)
	return t.holds && t.name == n && bytes.Equal(t.key, key)
}

func (a *absences) add(n name, key []byte) {
	if t := a.of(n.mixed); len(key) <= maxKeyLength {
		*t = absence{n, append(t.key[:0], key...), true}
	}
}

func (a *absences) forget(mixed uint64) {
	if t := a.of(mixed); t.name.mixed == mixed {
		t.holds = false
	}
}
