package verify

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/check"
)

// EventualReport is what Always found.
type EventualReport struct {
	Counts
	// Diverged says which nodes do not answer like most in the end. Then nothing else is judged.
	Diverged []string
	// Violations says what is not as promised.
	Violations []string
	// CleanupErr is set if some test keys could not be deleted. It is valid after an error too.
	CleanupErr error
}

const (
	places    = 16 // carts, and counters
	lookEvery = time.Second
	// looks is how often in succession all has to be good: one node may have answered for all
	// of them, and not know yet what another one brings.
	looks = 3
)

// always is one verification of always writable keys.
type always struct {
	run
	tokens   atomic.Int64
	carts    [places][]check.CartWrite // mu guards them
	counters [places]struct{ acknowledged, inDoubt atomic.Int64 }
}

// RunEventual fills carts at the HTTP addresses, and counts at the endpoints if there are any,
// until the time is over or ctx ends. It waits until all nodes agree, judges what they say,
// and deletes its keys.
func RunEventual(ctx context.Context, cfg Config) (k EventualReport, _ error) {
	if len(cfg.HTTPAddrs) == 0 || cfg.Clients < 1 {
		return EventualReport{}, errors.New("verify: no HTTP addresses or no clients")
	}
	v := &always{run: run{cfg: cfg}}
	defer func() { k.CleanupErr = v.clean() }()
	if err := v.zero(); err != nil {
		return EventualReport{}, err
	}
	asking, cancel := context.WithTimeout(ctx, cfg.Duration)
	defer cancel()
	var wg sync.WaitGroup
	for i := range cfg.Clients {
		wg.Go(func() { v.client(asking, i) })
	}
	if cfg.OnProgress != nil {
		wg.Go(func() { v.progress(asking) })
	}
	wg.Wait()
	k = EventualReport{Counts: v.now()}
	if k.Completed == 0 {
		return k, fmt.Errorf("no operation completed: %w", v.failure)
	}
	k.Diverged, k.Violations = v.settle()
	return k, nil
}

func (v *always) cart(place int) string    { return v.cfg.Prefix + strconv.Itoa(place) }
func (v *always) counter(place int) string { return v.cfg.Prefix + "n" + strconv.Itoa(place) }

func (v *always) keys() (keys []string) {
	for place := range places {
		keys = append(keys, v.cart(place))
		if len(v.cfg.Endpoints) > 0 {
			keys = append(keys, v.counter(place))
		}
	}
	return keys
}

// zero begins the counters.
func (v *always) zero() error {
	if len(v.cfg.Endpoints) == 0 {
		return nil
	}
	c := &client{endpoint: v.cfg.Endpoints[0], cfg: &v.cfg}
	defer c.close()
	for place := range places {
		op := unkai.Op{Kind: unkai.Set, Key: []byte(v.counter(place)), Value: []byte("0")}
		if res := c.do(&op); res.Status != unkai.OK {
			return fmt.Errorf("verify: cannot write a counter: %w", res.Err)
		}
	}
	return nil
}

func (v *always) client(ctx context.Context, number int) {
	d := newDoor(v.cfg.HTTPAddrs[number%len(v.cfg.HTTPAddrs)], &v.cfg)
	defer d.close()
	c := &client{cfg: &v.cfg}
	defer c.close()
	if n := len(v.cfg.Endpoints); n > 0 {
		c.endpoint = v.cfg.Endpoints[number%n]
	}
	r := rand.New(rand.NewPCG(v.cfg.Seed, uint64(number)))
	for ctx.Err() == nil {
		place := r.IntN(places)
		if c.endpoint != "" && r.IntN(2) == 0 {
			v.increment(ctx, c, place)
		} else {
			v.shop(ctx, d, r, place)
		}
	}
}

func (v *always) increment(ctx context.Context, c *client, place int) {
	res := c.do(&unkai.Op{Kind: unkai.Increment, Key: []byte(v.counter(place)), Delta: 1})
	switch res.Status {
	case unkai.OK:
		v.counters[place].acknowledged.Add(1)
	case unkai.InDoubt:
		v.counters[place].inDoubt.Add(1)
	}
	v.count(ctx, &res)
}

// shop reads a cart, and writes all that was in it, without some tokens and with a new one in
// front. So no two values are the same. Now and then it deletes the cart.
func (v *always) shop(ctx context.Context, d *door, r *rand.Rand, place int) {
	values, tag, res := d.read(v.cart(place))
	if !v.count(ctx, &res) {
		return
	}
	w := check.CartWrite{Replaces: values}
	if tag == "" || r.IntN(20) > 0 {
		tokens := []string{strconv.FormatInt(v.tokens.Add(1), 10)}
		for token := range strings.FieldsSeq(strings.Join(values, " ")) {
			if r.IntN(4) > 0 && !slices.Contains(tokens, token) {
				tokens = append(tokens, token)
			}
		}
		w.Value = strings.Join(tokens, " ")
	}
	res = d.write(v.cart(place), w.Value, tag)
	if w.InDoubt = res.Status == unkai.InDoubt; w.InDoubt || res.Status == unkai.OK {
		v.mu.Lock()
		v.carts[place] = append(v.carts[place], w)
		v.mu.Unlock()
	}
	v.count(ctx, &res)
}

// settle looks until all is good, or has had the time to be.
func (v *always) settle() (apart, broken []string) {
	good := 0
	for end := time.Now().Add(v.cfg.ConvergenceTimeout); ; time.Sleep(lookEvery) {
		var all map[string][]string
		if all, apart = v.look(); len(apart) == 0 {
			broken = v.judge(all)
		}
		if good++; len(apart)+len(broken) > 0 {
			good = 0
		}
		if good == looks || time.Now().After(end) {
			return apart, broken
		}
	}
}

// look asks all nodes for all keys. It gives the values that most have, and who has others.
func (v *always) look() (most map[string][]string, apart []string) {
	nodes := make([]map[string][]string, len(v.cfg.HTTPAddrs))
	errs := make([]error, len(nodes))
	var wg sync.WaitGroup
	for i, address := range v.cfg.HTTPAddrs {
		wg.Go(func() {
			d := newDoor(address, &v.cfg)
			defer d.close()
			nodes[i] = map[string][]string{}
			for _, key := range v.keys() {
				values, _, res := d.read(key)
				if errs[i] = res.Err; res.Err != nil {
					return
				}
				nodes[i][key] = values
			}
		})
	}
	wg.Wait()
	alike := func(a, b map[string][]string) bool { return maps.EqualFunc(a, b, slices.Equal[[]string]) }
	votes := 0
	for i, node := range nodes {
		n := 0
		for j := range nodes {
			if errs[i] == nil && errs[j] == nil && alike(node, nodes[j]) {
				n++
			}
		}
		if n > votes {
			votes, most = n, node
		}
	}
	for i, address := range v.cfg.HTTPAddrs {
		if errs[i] != nil {
			apart = append(apart, fmt.Sprintf("%s did not respond: %v", address, errs[i]))
			continue
		}
		for _, key := range v.keys() {
			if !slices.Equal(nodes[i][key], most[key]) {
				apart = append(apart, fmt.Sprintf("%s returns %q for %s, but other nodes return %q", address, nodes[i][key], key, most[key]))
				break // one is enough to look for the cause
			}
		}
	}
	return most, apart
}

func (v *always) judge(all map[string][]string) (broken []string) {
	note := func(key string, wrong []string) {
		for _, w := range wrong {
			broken = append(broken, key+": "+w)
		}
	}
	for place := range places {
		note(v.cart(place), check.VerifyCart(v.carts[place], all[v.cart(place)]))
		if len(v.cfg.Endpoints) == 0 {
			continue
		}
		key, c := v.counter(place), &v.counters[place]
		value, err := strconv.ParseInt(strings.Join(all[key], " and "), 10, 64)
		if err != nil {
			note(key, []string{fmt.Sprintf("the counter has invalid value %q", all[key])})
			continue
		}
		note(key, check.VerifyCounter(c.acknowledged.Load(), c.inDoubt.Load(), value))
	}
	return broken
}
