package sim

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"unkai"
	"unkai/internal/core/causal"
)

// judgeCarts looks whether always writable keys have kept their promises, when all replicas
// are equal and nothing goes wrong any more.
func (w *World) judgeCarts() {
	if w.cfg.Always == 0 {
		return
	}
	all, top := map[string]causal.Record{}, w.newest()
	for _, h := range w.hosts {
		n, _ := h.running()
		if n == nil {
			continue
		}
		held := h.holds()[0]
		for b := range held.buckets { // what was held before it moved away does not count
			if !slices.Contains(top.Route(b).Members, n.ID()) {
				delete(held.buckets, b)
			}
		}
		known(all, [2]*Disk{held, {}})
	}
	flushed := top.FlushEpoch
	for _, key := range slices.Sorted(maps.Keys(w.carts.keys)) {
		r := all[key]
		items := r.Siblings(nil, flushed)
		values := make([]string, len(items))
		for i, it := range items {
			values[i] = string(it.Value)
		}
		k := w.carts.keys[key]
		since := max(k.since, w.carts.since)
		var why string
		switch key[len(cartPrefix)] {
		case 't':
			why = k.misses(values, since)
		case 'p':
			why = k.overwrites(values, since)
		case 'c':
			why = k.counts(values, since)
		}
		if why != "" {
			w.fail(fmt.Errorf("%s: %s: %.300q", key, why, values))
		}
		w.sameEverywhere(key, items)
	}
}

// misses says which token is missing from a set.
func (k *cart) misses(values []string, since int) string {
	there := strings.Fields(union(values))
	for _, d := range k.deeds {
		if d.done && d.begun > since && !slices.Contains(there, d.value) {
			return fmt.Sprintf("%s is missing, and was put in", d.value)
		}
	}
	return ""
}

// overwrites says which value is there and was removed, or is missing though no other change
// ended after it began.
func (k *cart) overwrites(values []string, since int) string {
	for _, d := range k.deeds {
		if !d.done || d.begun <= since {
			continue
		}
		for _, v := range d.gone {
			if slices.Contains(values, v) {
				return fmt.Sprintf("%s was deleted", v)
			}
		}
		later := func(o *deed) bool { return o != d && o.ended > d.begun }
		if d.value != "" && !slices.Contains(values, d.value) && !slices.ContainsFunc(k.deeds, later) {
			return fmt.Sprintf("%s is missing, and was written last", d.value)
		}
	}
	return ""
}

// counts says what is wrong with a number.
func (k *cart) counts(values []string, since int) string {
	low, high, any := int64(0), int64(0), false
	for _, d := range k.deeds {
		if d.ended == 0 {
			continue
		}
		if d.begun <= since {
			return "" // nobody knows what is left of it
		}
		low, high, any = low+d.low, high+d.high, any || d.done
	}
	if len(values) == 0 && !any {
		return ""
	}
	if len(values) != 1 {
		return "a number has one value"
	}
	n, err := strconv.ParseInt(strings.TrimSpace(values[0]), 10, 64) // decr leaves spaces
	if err != nil || n < max(low, 0) || n > max(high, 0) {
		return fmt.Sprintf("it should be from %d to %d", low, high)
	}
	return ""
}

// sameEverywhere looks whether every node answers with the same winner.
func (w *World) sameEverywhere(key string, items []unkai.Item) {
	var winner unkai.Item
	if len(items) > 0 {
		winner = items[0]
	}
	for _, h := range w.hosts {
		n, gone := h.running()
		if n == nil {
			continue
		}
		var res unkai.Result
		for until := time.Now().Add(patience); ; time.Sleep(100 * time.Millisecond) {
			res = ask(n, gone, []unkai.Op{{Key: []byte(key)}})[0]
			if res.Status == unkai.OK || res.Status == unkai.Miss || time.Now().After(until) {
				break
			}
		}
		if hit := len(items) > 0; hit != (res.Status == unkai.OK) || res.Status != unkai.OK && res.Status != unkai.Miss ||
			string(res.Item.Value) != string(winner.Value) || res.Item.CAS != winner.CAS {
			w.fail(fmt.Errorf("host %d answers %s with %d, %q %v and not with %q %v: %w", h.number, key, res.Status, res.Item.Value, unkai.Ballot(res.Item.CAS), winner.Value, unkai.Ballot(winner.CAS), res.Err))
		}
	}
}
