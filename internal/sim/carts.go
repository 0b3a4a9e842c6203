package sim

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"unkai"
)

const (
	buyers    = 4 // clients that work on always writable keys
	cartPlace = 4 // keys of each kind that are used at a time
	cartAge   = 25 * time.Second
)

// carts is what clients did to always writable keys, and what they were told.
type carts struct {
	began time.Time

	mu    sync.Mutex
	now   int // each beginning and each end is a moment of its own
	keys  map[string]*cart
	since int // what began before may have been flushed
}

// cart is what clients did to one key.
type cart struct {
	deeds []*deed
	since int // what began before may be lost
}

// never is the end of what is in doubt: it may come at any time.
const never = math.MaxInt

// deed is a change that was asked for. Those that certainly did nothing are not kept.
type deed struct {
	begun, ended int
	done         bool     // it was acknowledged
	value        string   // that is there from then on
	gone         []string // values that are not
	low, high    int64    // what it has added to a counter at least, and at most
}

// begin notes that a change is asked for, and gives what is to be told the answer.
func (c *carts) begin(key []byte, d *deed) func(unkai.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil {
		c.keys = map[string]*cart{}
	}
	k := c.keys[string(key)]
	if k == nil {
		k = &cart{}
		c.keys[string(key)] = k
	}
	c.now++
	d.begun, d.ended = c.now, never
	k.deeds = append(k.deeds, d)
	return func(res unkai.Result) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.now++
		switch res.Status {
		case unkai.InDoubt:
		case unkai.OK:
			d.ended, d.done = c.now, true
		default:
			d.ended, d.low, d.high = 0, 0, 0 // it has changed nothing
		}
	}
}

// lose notes that what was done to a key so far may be lost.
func (c *carts) lose(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if k := c.keys[key]; k != nil {
		c.now++
		k.since = c.now
	}
}

// flushed notes that what was done so far may have been flushed, or whatever will be.
func (c *carts) flushed(forever bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.now++
	if c.since = max(c.since, c.now); forever {
		c.since = never
	}
}

// buyer is a client at a node, for one thing that it does.
type buyer struct {
	w    *World
	h    *host
	n    asked
	gone chan struct{}
	name string // of what it brings: nobody else's
}

// buyer has a client work on always writable keys.
func (w *World) buyer(ctx context.Context, number int) {
	r := rand.New(rand.NewPCG(w.cfg.Seed, uint64(number)+5000))
	for i := 0; ; i++ {
		select {
		case <-ctx.Done():
			return
		case <-time.After(time.Duration(r.ExpFloat64() * float64(w.cfg.Rest))):
		}
		h, kind, place := w.hosts[r.IntN(len(w.hosts))], r.IntN(3), r.IntN(cartPlace)
		n, gone := h.running()
		if n == nil {
			continue
		}
		c := buyer{w, h, n, gone, fmt.Sprintf("%d.%d", number, i)}
		key := fmt.Appendf(nil, "%s%c%d.%d", cartPrefix, "tpc"[kind], place, time.Since(w.carts.began)/cartAge)
		switch kind {
		case 0:
			c.put(key)
		case 1:
			c.write(key, r.IntN(3) == 0)
		case 2:
			c.count(key, r.IntN(4) == 0, uint64(1+r.IntN(5)))
		}
	}
}

// do asks for one operation.
func (c *buyer) do(op unkai.Op) unkai.Result {
	res := ask(c.n, c.gone, []unkai.Op{op})[0]
	c.w.mu.Lock()
	c.w.add(res)
	c.w.mu.Unlock()
	c.w.logf("buyer %s at host %d: %v %s cas %v=%v %q: %d %q %d %v %v", c.name, c.h.number, op.Kind, op.Key, op.Compare, unkai.Ballot(op.CAS), op.Value, res.Status, res.Item.Value, res.Number, unkai.Ballot(res.Item.CAS), res.Err)
	return res
}

// change asks for one that is judged.
func (c *buyer) change(op unkai.Op, d *deed) unkai.Result {
	end := c.w.carts.begin(op.Key, d)
	res := c.do(op)
	end(res)
	return res
}

// put puts a token into a set: it reads what is there, and all of it if there are several.
func (c *buyer) put(key []byte) {
	switch res := c.do(unkai.Op{Key: key}); res.Status {
	case unkai.Miss:
		c.change(unkai.Op{Kind: unkai.Add, Key: key, Value: []byte(c.name)}, &deed{value: c.name})
	case unkai.OK:
		if all, ok := c.w.siblings(key, res.Item); ok {
			value := []byte(union(all) + " " + c.name)
			c.change(unkai.Op{Kind: unkai.Set, Key: key, Value: value, Compare: true, CAS: res.Item.CAS}, &deed{value: c.name})
		}
	}
}

// union has the tokens of several sets.
func union(sets []string) string {
	var all []string
	seen := map[string]bool{}
	for _, s := range sets {
		for token := range strings.FieldsSeq(s) {
			if !seen[token] {
				seen[token] = true
				all = append(all, token)
			}
		}
	}
	return strings.Join(all, " ")
}

// write writes a value over what is there, or removes what it has read.
func (c *buyer) write(key []byte, remove bool) {
	if !remove {
		c.change(unkai.Op{Kind: unkai.Set, Key: key, Value: []byte(c.name)}, &deed{value: c.name})
		return
	}
	res := c.do(unkai.Op{Key: key})
	if res.Status != unkai.OK {
		return
	}
	if all, ok := c.w.siblings(key, res.Item); ok {
		c.change(unkai.Op{Kind: unkai.Delete, Key: key, Compare: true, CAS: res.Item.CAS}, &deed{gone: all})
	}
}

// count adds to a number or takes from it, and begins it where there is none.
func (c *buyer) count(key []byte, down bool, n uint64) {
	op, d := unkai.Op{Kind: unkai.Increment, Key: key, Delta: n}, &deed{high: int64(n)}
	if down {
		op.Kind, d = unkai.Decrement, &deed{low: -int64(n)}
	}
	res := c.change(op, d)
	switch {
	case res.Status == unkai.Miss:
		c.do(unkai.Op{Kind: unkai.Add, Key: key, Value: []byte("0")})
	case res.Status == unkai.OK && !down:
		d.low = d.high
	case res.Status == unkai.OK && res.Number > 0: // else it has taken what there was
		d.high = d.low
	}
}
