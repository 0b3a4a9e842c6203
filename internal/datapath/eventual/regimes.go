package eventual

import (
	"errors"
	"time"

	"unkai"
	"unkai/internal/core/command"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
)

// Runner runs the operations of a batch that have no result yet, at least one of them.
type Runner interface{ Do(*unkai.Batch) }

// Dispatcher runs each operation as the regime of its key has it.
type Dispatcher struct {
	Topology         func() *topology.Topology
	Strong, Eventual Runner
	// OnOps, if not nil, hears of operations that were run.
	OnOps func(top *topology.Topology, ops []unkai.Op)
}

const (
	// changeWait is how long a batch waits for the end of such a change. It takes a moment where
	// there are few keys, and other nodes hear of it a little later.
	changeWait = time.Second
	changeLook = 5 * time.Millisecond
)

// newer waits for a newer topology; nil: there is none by then.
func (r *Dispatcher) newer(top *topology.Topology, until time.Time) *topology.Topology {
	for time.Now().Before(until) {
		if now := r.Topology(); now != top {
			return now
		}
		time.Sleep(changeLook)
	}
	return nil
}

// Do implements Runner. Of a batch with keys of both regimes it runs parts, one after another.
func (r *Dispatcher) Do(b *unkai.Batch) {
	top := r.Topology()
	if !top.HasNamespaces() {
		r.Strong.Do(b)
		return
	}
	first, until := len(b.Results), time.Time{}
	for len(b.Results) < len(b.Ops) && (len(b.Results) == first || b.Room == 0 || len(b.Values) < b.Room) {
		at := len(b.Results)
		ns := top.Namespace(b.Ops[at].Key)
		if ns != nil && ns.Change != nil && !command.IsReadOnly(&b.Ops[at]) {
			if until.IsZero() {
				until = time.Now().Add(changeWait)
			}
			if top = r.newer(top, until); top == nil {
				top = r.Topology()
				b.Results = append(b.Results, unkai.Result{Status: unkai.Failed, Err: replica.ErrModeChanging})
			}
			continue
		}
		regime, end := top.Mode(ns), at+1
		for end < len(b.Ops) {
			if ns := top.Namespace(b.Ops[end].Key); top.Mode(ns) != regime || ns != nil && ns.Change != nil {
				break
			}
			end++
		}
		part := unkai.Batch{Ops: b.Ops[:end], Results: b.Results, Values: b.Values, Room: b.Room}
		if regime == topology.Strong {
			r.Strong.Do(&part)
		} else {
			r.Eventual.Do(&part)
		}
		b.Results, b.Values = part.Results, part.Values
		if r.OnOps != nil {
			r.OnOps(top, b.Ops[at:len(b.Results)])
		}
	}
}

// Replicator is a coordinator that makes replicas equal.
type Replicator interface {
	Runner
	EnsureReplicated(keys [][]byte) error
}

// EnsureReplicated has each key's coordinator see to it that all replicas hold what it has.
func EnsureReplicated(top *topology.Topology, strong, always Replicator, keys [][]byte) error {
	if !top.HasNamespaces() {
		return strong.EnsureReplicated(keys)
	}
	var of [2][][]byte
	for _, k := range keys {
		at := 0
		if top.IsEventual(k) {
			at = 1
		}
		of[at] = append(of[at], k)
	}
	return errors.Join(strong.EnsureReplicated(of[0]), always.EnsureReplicated(of[1]))
}
