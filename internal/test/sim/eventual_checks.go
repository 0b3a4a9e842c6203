package sim

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai/internal/core/causal"
	"unkai/internal/core/kv"
)

// checkCarts checks the guarantees of always-writable keys after the replicas have converged.
//
// The simulation calls these keys carts. The letter after cartPrefix is a key's kind: t for a set to which clients
// add tokens, p for a plain value, and c for a counter.
//
// The ended time of a change is 0 if it had no effect, and later than all other times if it is in doubt. Its low and
// high bound what it has added to a counter.
func (sim *Simulation) checkCarts() {
	if sim.cfg.EventualW == 0 {
		return
	}
	all, top := map[string]causal.Record{}, sim.newestTopology()
	for _, h := range sim.hosts {
		n, _ := h.runningNode()
		if n == nil {
			continue
		}
		disk := h.durableDisks()[0]   // The records, without the hints
		for b := range disk.buckets { // Ignore buckets that have migrated away
			if !slices.Contains(top.Route(b).Members, n.ID()) {
				delete(disk.buckets, b)
			}
		}
		mergeCausalRecords(all, [2]*Disk{disk, {}})
	}
	for _, key := range slices.Sorted(maps.Keys(sim.carts.keys)) {
		r := all[key]
		items := r.Siblings(nil, top.FlushOf([]byte(key)))
		values := make([]string, len(items))
		for i, it := range items {
			values[i] = string(it.Value)
		}
		k := sim.carts.keys[key]
		// Changes that started up to this logical time may have been lost in a fault or flushed, so they are exempt.
		since := max(k.lostAt, sim.carts.flushedAt)
		var violation string
		switch key[len(cartPrefix)] {
		case 't':
			violation = k.checkTokens(values, since)
		case 'p':
			violation = k.checkPlainValues(values, r.Versions, since)
		case 'c':
			violation = k.checkCounter(values, since)
		}
		if violation != "" {
			sim.fail(fmt.Errorf("%s: %s: %.300q", key, violation, values))
		}
		sim.checkSameWinner(key, items)
	}
}

// checkTokens describes an acknowledged token that is missing from a set, or returns "".
func (k *keyHistory) checkTokens(values []string, since int) string {
	tokens := strings.Fields(unionTokens(values))
	for _, d := range k.changes {
		if d.acknowledged && d.started > since && !slices.Contains(tokens, d.value) {
			return fmt.Sprintf("acknowledged token %s is missing", d.value)
		}
	}
	return ""
}

// checkPlainValues describes a deleted value that is present, or a missing value that no other
// change can have superseded. It returns "" if there is none.
func (k *keyHistory) checkPlainValues(values []string, versions []causal.Version, since int) string {
	for _, d := range k.changes {
		if !d.acknowledged || d.started <= since {
			continue
		}
		for _, v := range d.deleted {
			if slices.Contains(values, v) && !d.missedRetry(v, versions) {
				return fmt.Sprintf("deleted value %s is present", v)
			}
		}
		maySupersede := func(o *cartChange) bool { return o != d && o.ended > d.started }
		if d.value != "" && !slices.Contains(values, d.value) && !slices.ContainsFunc(k.changes, maySupersede) {
			return fmt.Sprintf("last written value %s is missing", d.value)
		}
	}
	return ""
}

// missedRetry reports whether a deleted value is present only because a router retried its set,
// and the delete saw another attempt. That retry is a concurrent write, so it survives the delete.
func (d *cartChange) missedRetry(value string, versions []causal.Version) bool {
	return !slices.ContainsFunc(versions, func(v causal.Version) bool {
		isFirstAttempt := uint8(v.Attempt) == 0 // The low byte counts the earlier attempts
		return !v.Tombstone && string(v.Item.Value) == value && (isFirstAttempt || slices.Contains(d.deletedCAS, v.Item.CAS))
	})
}

// checkCounter describes how a counter is out of bounds, or returns "".
func (k *keyHistory) checkCounter(values []string, since int) string {
	low, high, anyAcked := int64(0), int64(0), false
	for _, d := range k.changes {
		switch {
		case d.ended == 0:
		case d.started <= since: // It may be lost or flushed, but the later changes must count
			low, high = low+min(d.low, 0), high+max(d.high, 0)
		default:
			low, high, anyAcked = low+d.low, high+d.high, anyAcked || d.acknowledged
		}
	}
	if len(values) == 0 && !anyAcked {
		return ""
	}
	if len(values) != 1 {
		return "counter must have exactly one value"
	}
	n, err := strconv.ParseInt(strings.TrimSpace(values[0]), 10, 64) // decr leaves spaces
	if err != nil || n < max(low, 0) || n > max(high, 0) {
		return fmt.Sprintf("want a count from %d to %d", low, high)
	}
	return ""
}

// checkSameWinner checks that every node returns the first sibling for key.
func (sim *Simulation) checkSameWinner(key string, items []kv.Item) {
	var winner kv.Item
	if len(items) > 0 {
		winner = items[0]
		winner.CAS = causal.SiblingCAS(winner.CAS, 0, len(items)) // A plain get omits the other siblings
	}
	for _, h := range sim.hosts {
		n, stopped := h.runningNode()
		if n == nil {
			continue
		}
		var res kv.Result
		for deadline := time.Now().Add(settleTimeout); ; time.Sleep(100 * time.Millisecond) {
			res = executeOps(n, stopped, []kv.Op{{Key: []byte(key)}})[0]
			if res.Status == kv.OK || res.Status == kv.Miss || time.Now().After(deadline) {
				break
			}
		}
		if hit := len(items) > 0; hit != (res.Status == kv.OK) || res.Status != kv.OK && res.Status != kv.Miss ||
			string(res.Item.Value) != string(winner.Value) || res.Item.CAS != winner.CAS {
			sim.fail(fmt.Errorf("host %d: get %s: got status %d, %q %v, want %q %v: %w", h.number, key, res.Status, res.Item.Value, kv.Ballot(res.Item.CAS), winner.Value, kv.Ballot(winner.CAS), res.Err))
		}
	}
}
