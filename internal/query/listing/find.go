package listing

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"
	"unicode"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
)

const (
	// maxRead is how many keys are read together at most, and maxReadBytes about how many bytes
	// they have.
	maxRead      = 256
	maxReadBytes = 1 << 20
)

// finder makes a page of keys whose values fulfil conditions. Replicas name the keys that may, by
// their indexes; then each is read as a client would read it, and looked at again.
type finder struct {
	pager
	where []terms.Condition
}

func (f *finder) page(ctx context.Context) (unkai.Page, error) {
	next, err := f.fill(ctx)
	switch {
	case err != nil:
		return unkai.Page{}, err
	case f.full():
		// Whatever comes behind the last key: how far was looked tells how many others have such
		// values, of which some may be none of who asks.
		if next = f.out[len(f.out)-1].Hash + 1; next > f.query.Last {
			next = 0
		}
	}
	return unkai.Page{Keys: f.out, Next: next, Done: next == 0}, nil
}

// fill finds keys until the page is full, or a while has passed. It gives the hash with which to go on;
// 0: that was all.
func (f *finder) fill(ctx context.Context) (next uint64, err error) {
	question := fmt.Sprintf("%d %q %q", f.limit, f.query.Where, f.query.Prefixes)
	for until, at := time.Now().Add(pageTime), f.query.First; ; {
		if f.broad.has(question) {
			return f.sift(ctx, at, until)
		}
		var found named
		err := patiently(ctx, func(ctx context.Context) (err error) {
			found, err = f.ask(ctx, at)
			return err
		})
		if err != nil {
			return 0, err
		}
		if found.many {
			f.broad.note(question)
			continue
		}
		next, err := f.read(ctx, &found)
		switch {
		case err != nil:
			return 0, err
		case next == 0 && found.covered >= f.query.Last:
			return 0, nil
		case next == 0:
			next = found.covered + 1
		}
		if at = next; f.full() || time.Now().After(until) {
			return at, nil
		}
	}
}

// indexes are those of the conditions.
func (f *finder) indexes(top *topology.Topology) ([]wanted, error) {
	out := make([]wanted, len(f.where))
	for i := range f.where {
		c := &f.where[i]
		x := indexOf(top, c.Field, f.query.Prefixes)
		if x == nil {
			return nil, missing(top, c.Field, f.query.Prefixes)
		}
		out[i] = wanted{index: x.Number, terms: c.TermRanges()}
	}
	return out, nil
}

// indexOf is the index of a field that has the fewest keys besides those with some prefixes.
func indexOf(top *topology.Topology, field string, prefixes [][]byte) (best *topology.Index) {
	for i := range top.Indexes {
		x := &top.Indexes[i]
		fits := len(x.Prefix) == 0 || len(prefixes) > 0
		for _, p := range prefixes {
			fits = fits && bytes.HasPrefix(p, x.Prefix)
		}
		if x.Field == field && fits && (best == nil || len(x.Prefix) > len(best.Prefix)) {
			best = x
		}
	}
	return best
}

// missing says what to do where there is no index.
func missing(top *topology.Topology, field string, prefixes [][]byte) error {
	var others []string
	for i := range top.Indexes {
		x := &top.Indexes[i] // others may be none of who asks
		within := len(prefixes) == 0 || slices.ContainsFunc(prefixes, func(p []byte) bool { return bytes.HasPrefix(x.Prefix, p) })
		if x.Field == field && within {
			others = append(others, fmt.Sprintf("%q", x.Prefix))
		}
	}
	if len(others) > 0 {
		return fmt.Errorf("%w: field %q is indexed only for keys that start with %s; query that prefix", unkai.ErrQuestion, field, strings.Join(others, " or "))
	}
	if strings.HasSuffix(field, "!") {
		return fmt.Errorf("%w: != is not supported, and field %q has no index; use one query with < and one with >", unkai.ErrQuestion, field)
	}
	prefix := ""
	if len(prefixes) > 0 {
		prefix = string(prefixes[0])
	}
	return fmt.Errorf("%w: field %q has no index; create one with: unkai index add %s %s", unkai.ErrQuestion, field, shell(prefix), shell(field))
}

// shell is a word as it can be typed into a shell.
func shell(word string) string {
	plain := func(r rune) bool {
		return r >= '0' && r <= '9' || r >= 'a' && r <= 'z' || r >= 'A' && r <= 'Z' || strings.ContainsRune("_-.:/", r)
	}
	if word != "" && strings.IndexFunc(word, func(r rune) bool { return !plain(r) }) < 0 {
		return word
	}
	shown := strings.Map(func(r rune) rune {
		if !unicode.IsPrint(r) {
			return '?'
		}
		return r
	}, word)
	return "'" + strings.ReplaceAll(shown, "'", `'\''`) + "'"
}

// read reads keys that were named and takes those that fulfil the conditions, until the page is
// full. It gives the hash with which to go on; 0: behind them all.
func (f *finder) read(ctx context.Context, found *named) (next uint64, err error) {
	keys := found.keys
	for len(keys) > 0 && keys[0].hash <= found.covered {
		if f.full() && f.out[len(f.out)-1].Hash != keys[0].hash {
			return keys[0].hash, nil
		}
		n, size := 0, 0
		for n < min(len(keys), maxRead, max(f.limit, 1)) && keys[n].hash <= found.covered && (n == 0 || size < maxReadBytes) {
			size += keys[n].size
			n++
		}
		var results []unkai.Result
		err := patiently(ctx, func(context.Context) (err error) {
			results, err = f.readSome(keys[:n])
			return err
		})
		if err != nil {
			return 0, err
		}
		for i := range results {
			if r := &results[i]; r.Status == unkai.OK {
				f.consider(&unkai.Listed{Key: keys[i].key, Hash: keys[i].hash, Item: r.Item, Siblings: r.Siblings})
			}
		}
		keys = keys[n:]
	}
	return 0, nil
}

func (f *finder) readSome(keys []candidate) ([]unkai.Result, error) {
	var b unkai.Batch
	for i := range keys {
		op := b.Add()
		op.Key, op.NoBump, op.Siblings, op.Kept = keys[i].key, true, true, true
	}
	for len(b.Results) < len(b.Ops) {
		f.RunBatch(&b)
	}
	for i := range b.Results {
		if r := &b.Results[i]; r.Status != unkai.OK && r.Status != unkai.Miss {
			return nil, fmt.Errorf("cannot read a candidate key: %w", r.Err)
		}
	}
	return b.Results, nil
}

// consider takes a key if it fulfils the conditions, without what was only read for that.
func (f *finder) consider(one *unkai.Listed) {
	for i := range f.where {
		c := &f.where[i]
		if !c.Matches(one.Item.Value) && !slices.ContainsFunc(one.Siblings, func(it unkai.Item) bool { return c.Matches(it.Value) }) {
			return
		}
	}
	_, value := terms.SplitRawValue(one.Item.Value)
	one.Size = len(value)
	if !f.query.Values {
		one.Item.Value = nil
	}
	if !f.query.Siblings {
		one.Siblings = nil
	}
	f.take(one)
}

// sift reads the keys in their order where so many may be asked for that no index helps, as fill does.
func (f *finder) sift(ctx context.Context, at uint64, until time.Time) (next uint64, err error) {
	for n := 2 * max(f.limit, 1); ; n = min(2*n, maxLimit) {
		all := f.query
		all.First, all.Values, all.Siblings = at, true, true
		p := pager{Lister: f.Lister, query: all, space: f.space, limit: min(n, maxLimit), bytes: maxBytes}
		page, err := p.page(ctx)
		if err != nil {
			return 0, err
		}
		for i := range page.Keys {
			one := &page.Keys[i]
			if f.full() && f.out[len(f.out)-1].Hash != one.Hash {
				return one.Hash, nil
			}
			f.consider(one)
		}
		if at = page.Next; page.Done || f.full() || time.Now().After(until) {
			return at, nil // 0 if that was all
		}
	}
}

// broad remembers questions for which an index does not help, so that their next pages need not find
// that out again.
type broad struct {
	mu    sync.Mutex
	until map[string]time.Time
}

const (
	maxBroad = 64
	// broadFor is how long after its last page: there may be fewer such keys by then.
	broadFor = time.Minute
)

func (b *broad) has(question string) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	is := time.Now().Before(b.until[question])
	if is {
		b.until[question] = time.Now().Add(broadFor)
	}
	return is
}

func (b *broad) note(question string) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.until == nil || len(b.until) == maxBroad {
		b.until = map[string]time.Time{}
	}
	b.until[question] = time.Now().Add(broadFor)
}
