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
	"sync/atomic"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/tools/lincheck"
)

// EventualReport is the result of RunEventual.
type EventualReport struct {
	Counts
	// Diverged describes the nodes that, in the last poll, did not respond or disagreed with the largest set of
	// nodes. If there are any, that poll checks no values, and Violations is empty.
	Diverged []string
	// Violations describes the violated guarantees.
	Violations []string
	// CleanupErr is set if some test keys could not be deleted. It is valid after an error too.
	CleanupErr error
}

const (
	// numSlots is small, so that concurrent clients often write the same key.
	numSlots = 16 // Each slot has one cart and one counter
	// pollInterval matches the minimum interval between passes of anti-entropy repair.
	pollInterval = time.Second
	// requiredPasses is the number of consecutive checks that must pass. One node may have served
	// all reads of a check before it received another node's writes.
	requiredPasses = 3
)

// eventualVerifier records the writes of RunEventual. A cart is a key whose value is a list of tokens.
type eventualVerifier struct {
	verifier
	lastToken atomic.Int64                   // Each write of a cart adds the next number
	carts     [numSlots][]lincheck.CartWrite // Guarded by mu
	counters  [numSlots]struct{ acknowledged, inDoubt atomic.Int64 }
}

// RunEventual verifies always-writable keys. It updates shopping carts over HTTP, and increments
// counters at the memcached endpoints if there are any, until Duration has passed or ctx is done.
// It then waits for the nodes to converge, checks their values and deletes its keys.
//
// The check requires that no acknowledged write is lost and that no replaced value reappears.
func RunEventual(ctx context.Context, cfg Config) (report EventualReport, _ error) {
	if len(cfg.HTTPAddrs) == 0 || cfg.Clients < 1 {
		return EventualReport{}, errors.New("verify: no HTTP addresses or no clients")
	}
	v := &eventualVerifier{cfg: cfg}
	defer func() { report.CleanupErr = v.deleteTestKeys() }()
	if err := v.initCounters(); err != nil {
		return EventualReport{}, err
	}
	v.runClients(ctx, v.runClient)
	report = EventualReport{Counts: v.loadCounts()}
	if report.Completed == 0 {
		return report, v.explainEmptyRun()
	}
	report.Diverged, report.Violations = v.awaitConvergence()
	return report, nil
}

func (v *eventualVerifier) cartKey(slot int) string { return v.cfg.Prefix + strconv.Itoa(slot) }
func (v *eventualVerifier) counterKey(slot int) string {
	return v.cfg.Prefix + "n" + strconv.Itoa(slot)
}

func (v *eventualVerifier) allKeys() (keys []string) {
	for slot := range numSlots {
		keys = append(keys, v.cartKey(slot))
		if len(v.cfg.Endpoints) > 0 {
			keys = append(keys, v.counterKey(slot))
		}
	}
	return keys
}

func (v *eventualVerifier) initCounters() error {
	if len(v.cfg.Endpoints) == 0 {
		return nil
	}
	c := &metaClient{endpoint: v.cfg.Endpoints[0], cfg: &v.cfg}
	defer c.close()
	for slot := range numSlots {
		op := kv.Op{Kind: kv.Set, Key: []byte(v.counterKey(slot)), Value: []byte("0")}
		if res := c.execute(&op); res.Status != kv.OK {
			return fmt.Errorf("verify: cannot write a counter: %w", res.Err)
		}
	}
	return nil
}

func (v *eventualVerifier) runClient(ctx context.Context, id int) {
	hc := newHTTPClient(v.cfg.HTTPAddrs[id%len(v.cfg.HTTPAddrs)], &v.cfg)
	defer hc.close()
	c := &metaClient{cfg: &v.cfg}
	defer c.close()
	if n := len(v.cfg.Endpoints); n > 0 {
		c.endpoint = v.cfg.Endpoints[id%n]
	}
	r := rand.New(rand.NewPCG(v.cfg.Seed, uint64(id)))
	for ctx.Err() == nil {
		slot := r.IntN(numSlots)
		if c.endpoint != "" && r.IntN(2) == 0 {
			v.incrementCounter(ctx, c, slot)
		} else {
			v.updateCart(ctx, hc, r, slot)
		}
	}
}

func (v *eventualVerifier) incrementCounter(ctx context.Context, c *metaClient, slot int) {
	res := c.execute(&kv.Op{Kind: kv.Increment, Key: []byte(v.counterKey(slot)), Delta: 1})
	switch res.Status {
	case kv.OK:
		v.counters[slot].acknowledged.Add(1)
	case kv.InDoubt:
		v.counters[slot].inDoubt.Add(1)
	}
	v.recordOutcome(ctx, &res)
}

// updateCart reads a cart and writes back the union of its siblings, with some tokens removed and a
// new token in front. The new token makes every value unique. One time in 20, it deletes the cart
// instead.
func (v *eventualVerifier) updateCart(ctx context.Context, hc *httpClient, r *rand.Rand, slot int) {
	values, cas, res := hc.readKey(v.cartKey(slot))
	if !v.recordOutcome(ctx, &res) {
		return
	}
	w := lincheck.CartWrite{Replaces: values}
	if cas == 0 || r.IntN(20) > 0 { // A delete without a CAS unique would also remove values that were not read
		tokens := []string{strconv.FormatInt(v.lastToken.Add(1), 10)}
		for token := range strings.FieldsSeq(strings.Join(values, " ")) {
			if r.IntN(4) > 0 && !slices.Contains(tokens, token) {
				tokens = append(tokens, token)
			}
		}
		w.Value = strings.Join(tokens, " ")
	}
	// The write replaces the siblings that cas covers, which are those that were read. An empty value deletes them.
	res = hc.writeKey(v.cartKey(slot), w.Value, cas)
	w.InDoubt = res.Status == kv.InDoubt
	if w.InDoubt || res.Status == kv.OK {
		v.mu.Lock()
		v.carts[slot] = append(v.carts[slot], w)
		v.mu.Unlock()
	}
	v.recordOutcome(ctx, &res)
}

// awaitConvergence polls the nodes until requiredPasses consecutive checks pass or
// ConvergenceTimeout expires.
func (v *eventualVerifier) awaitConvergence() (diverged, violations []string) {
	passes := 0
	for deadline := time.Now().Add(v.cfg.ConvergenceTimeout); ; time.Sleep(pollInterval) {
		var values map[string][]string
		values, diverged = v.compareNodes()
		violations = nil
		if len(diverged) == 0 {
			violations = v.findViolations(values)
		}
		passes++
		if len(diverged)+len(violations) > 0 {
			passes = 0
		}
		if passes == requiredPasses || time.Now().After(deadline) {
			return diverged, violations
		}
	}
}

// compareNodes reads all keys from all nodes. It returns the values of the largest set of nodes that agree, and
// describes the nodes that differ.
func (v *eventualVerifier) compareNodes() (majority map[string][]string, diverged []string) {
	nodes := make([]map[string][]string, len(v.cfg.HTTPAddrs))
	errs := make([]error, len(nodes))
	wait.ForEach(v.cfg.HTTPAddrs, func(i int, address string) {
		hc := newHTTPClient(address, &v.cfg)
		defer hc.close()
		nodes[i] = map[string][]string{}
		for _, key := range v.allKeys() {
			values, _, res := hc.readKey(key)
			if res.Err != nil {
				errs[i] = res.Err
				return
			}
			nodes[i][key] = values
		}
	})
	isEqual := func(a, b map[string][]string) bool { return maps.EqualFunc(a, b, slices.Equal[[]string]) }
	votes := 0
	for i, node := range nodes {
		n := 0
		for j := range nodes {
			if errs[i] == nil && errs[j] == nil && isEqual(node, nodes[j]) {
				n++
			}
		}
		if n > votes {
			votes, majority = n, node
		}
	}
	for i, address := range v.cfg.HTTPAddrs {
		if errs[i] != nil {
			diverged = append(diverged, fmt.Sprintf("%s did not respond: %v", address, errs[i]))
			continue
		}
		for _, key := range v.allKeys() {
			if !slices.Equal(nodes[i][key], majority[key]) {
				diverged = append(diverged, fmt.Sprintf("%s returns %q for %s, but other nodes return %q",
					address, nodes[i][key], key, majority[key]))
				break // Report one key per node
			}
		}
	}
	return majority, diverged
}

func (v *eventualVerifier) findViolations(values map[string][]string) (violations []string) {
	addViolations := func(key string, problems []string) {
		for _, w := range problems {
			violations = append(violations, key+": "+w)
		}
	}
	for slot := range numSlots {
		addViolations(v.cartKey(slot), lincheck.VerifyCart(v.carts[slot], values[v.cartKey(slot)]))
		if len(v.cfg.Endpoints) == 0 {
			continue
		}
		key, c := v.counterKey(slot), &v.counters[slot]
		// A counter must have exactly one value. With none or several, the joined text is not a number.
		value, err := strconv.ParseInt(strings.Join(values[key], " and "), 10, 64)
		if err != nil {
			addViolations(key, []string{fmt.Sprintf("the counter has invalid value %q", values[key])})
			continue
		}
		addViolations(key, lincheck.VerifyCounter(c.acknowledged.Load(), c.inDoubt.Load(), value))
	}
	return violations
}
