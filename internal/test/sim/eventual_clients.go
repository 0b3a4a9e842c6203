package sim

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"unkai/internal/core/kv"
)

const (
	numCartClients = 4 // Clients of always-writable keys
	cartSlots      = 4 // Keys of each kind in use at a time
	cartLifetime   = 25 * time.Second
)

// cartHistory records the changes to always-writable keys ("carts") and their outcomes.
// checkCarts (eventual_checks.go) compares the final values with it.
type cartHistory struct {
	startedAt time.Time

	mu        sync.Mutex
	clock     int // Logical clock; ticks at each start and end of a change
	keys      map[string]*keyHistory
	flushedAt int // Changes started before this may have been flushed
}

// keyHistory records the changes to one key.
type keyHistory struct {
	changes []*cartChange
	lostAt  int // Changes started before this may be lost
}

// never is the end time of a change in doubt, which may apply at any later time.
const never = math.MaxInt

// cartChange is one attempted change. ended is 0 if it certainly had no effect.
type cartChange struct {
	started, ended int
	acknowledged   bool
	value          string   // Value or token that it wrote
	deleted        []string // Values that it deleted
	deletedCAS     []uint64 // CAS uniques of those values
	low, high      int64    // Minimum and maximum that it added to a counter
}

// startChange records the start of a change. Call the returned function with the result.
func (c *cartHistory) startChange(key []byte, d *cartChange) func(kv.Result) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.keys == nil {
		c.keys = map[string]*keyHistory{}
	}
	k := c.keys[string(key)]
	if k == nil {
		k = &keyHistory{}
		c.keys[string(key)] = k
	}
	c.clock++
	d.started, d.ended = c.clock, never
	k.changes = append(k.changes, d)
	return func(res kv.Result) {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.clock++
		switch res.Status {
		case kv.InDoubt:
		case kv.OK:
			d.ended, d.acknowledged = c.clock, true
		default:
			d.ended, d.low, d.high = 0, 0, 0 // Not applied
		}
	}
}

// markLost records that all changes to key so far may be lost.
// The simulation calls it when a fault destroys the only copy of the key's last changes.
func (c *cartHistory) markLost(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if k := c.keys[key]; k != nil {
		c.clock++
		k.lostAt = c.clock
	}
}

// markFlushed records that all changes so far may have been flushed. With forever, so may all
// future changes.
func (c *cartHistory) markFlushed(forever bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.clock++
	if c.flushedAt = max(c.flushedAt, c.clock); forever {
		c.flushedAt = never
	}
}

// cartClient performs one action at one node.
type cartClient struct {
	sim     *Simulation
	h       *host
	n       batchDoer
	stopped chan struct{}
	name    string // Unique value or token that it writes
}

// runCartClient updates always-writable keys until ctx ends. The letter after the prefix gives a
// key's kind: t for a token set, p for a plain value, c for a counter.
func (sim *Simulation) runCartClient(ctx context.Context, number int) {
	r := rand.New(rand.NewPCG(sim.cfg.Seed, uint64(number)+5000))
	for i := 0; waitForTurn(ctx, r, sim.cfg.ClientPause); i++ {
		h, kind, slot := sim.hosts[r.IntN(len(sim.hosts))], r.IntN(3), r.IntN(cartSlots)
		n, stopped := h.runningNode()
		if n == nil {
			continue
		}
		c := cartClient{sim, h, n, stopped, fmt.Sprintf("%d.%d", number, i)}
		key := fmt.Appendf(nil, "%s%c%d.%d", cartPrefix, "tpc"[kind], slot, time.Since(sim.carts.startedAt)/cartLifetime)
		switch kind {
		case 0:
			c.addToken(key)
		case 1:
			c.setOrDelete(key, r.IntN(3) == 0)
		case 2:
			c.updateCounter(key, r.IntN(4) == 0, uint64(1+r.IntN(5)))
		}
		if i%4 == 0 { // A touch sends no value, and must not change any
			c.runOp(kv.Op{Kind: kv.Touch, Key: key, Expiry: time.Now().AddDate(100, 0, 0).UnixMilli()})
		}
	}
}

// runOp executes and logs one operation.
func (c *cartClient) runOp(op kv.Op) kv.Result {
	res := c.sim.executeChecked(c.h, c.n, c.stopped, op)[0]
	c.sim.mu.Lock()
	c.sim.countOutcome(res)
	c.sim.mu.Unlock()
	c.sim.logf("cart client %s at host %d: %v %s cas %v=%v %q: %d %q %d %v %v", c.name, c.h.number, op.Kind, op.Key, op.Compare, kv.Ballot(op.CAS), op.Value, res.Status, res.Item.Value, res.Number, kv.Ballot(res.Item.CAS), res.Err)
	return res
}

// runChange executes one operation and records it for the checker.
func (c *cartClient) runChange(op kv.Op, d *cartChange) kv.Result {
	finish := c.sim.carts.startChange(op.Key, d)
	res := c.runOp(op)
	finish(res)
	return res
}

// addToken reads a set, merges its siblings, and writes it back with a new token.
func (c *cartClient) addToken(key []byte) {
	switch res := c.runOp(kv.Op{Key: key, Siblings: true}); res.Status {
	case kv.Miss:
		c.runChange(kv.Op{Kind: kv.Add, Key: key, Value: []byte(c.name)}, &cartChange{value: c.name})
	case kv.OK:
		if all, _, ok := c.sim.readSiblings(key, res.Item); ok {
			value := []byte(unionTokens(all) + " " + c.name)
			c.runChange(kv.Op{Kind: kv.Set, Key: key, Value: value, Compare: true, CAS: res.Item.CAS}, &cartChange{value: c.name})
		}
	}
}

// unionTokens merges space-separated sets of tokens.
func unionTokens(sets []string) string {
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

// setOrDelete overwrites key or, with remove, reads it and deletes the values read.
func (c *cartClient) setOrDelete(key []byte, remove bool) {
	if !remove {
		c.runChange(kv.Op{Kind: kv.Set, Key: key, Value: []byte(c.name)}, &cartChange{value: c.name})
		return
	}
	res := c.runOp(kv.Op{Key: key, Siblings: true})
	if res.Status != kv.OK {
		return
	}
	if all, uniques, ok := c.sim.readSiblings(key, res.Item); ok {
		c.runChange(kv.Op{Kind: kv.Delete, Key: key, Compare: true, CAS: res.Item.CAS}, &cartChange{deleted: all, deletedCAS: uniques})
	}
}

// updateCounter increments or decrements a counter, and creates it if it is missing.
func (c *cartClient) updateCounter(key []byte, decrement bool, n uint64) {
	op, d := kv.Op{Kind: kv.Increment, Key: key, Delta: n}, &cartChange{high: int64(n)}
	if decrement {
		op.Kind, d = kv.Decrement, &cartChange{low: -int64(n)}
	}
	res := c.runChange(op, d)
	switch {
	case res.Status == kv.Miss:
		c.runOp(kv.Op{Kind: kv.Add, Key: key, Value: []byte("0")})
	case res.Status == kv.OK && !decrement:
		d.low = d.high
	case res.Status == kv.OK && res.Number > 0: // At 0, the decrement may have been clamped
		d.high = d.low
	}
}
