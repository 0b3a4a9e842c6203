package router

import (
	"errors"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
	"unkai/internal/telemetry/activity"
	"unkai/internal/telemetry/latency"
)

// Dispatcher runs the operations that this node coordinates, for its own clients and for other routers. It passes
// each operation to the strong or the eventual coordinator, according to the key's consistency mode. Set the fields
// before use; Dispatch needs only those before the first blank line.
type Dispatcher struct {
	Topology         func() *topology.View
	Strong, Eventual Coordinator
	// OnNamespaceOps, if not nil, receives completed client operations while the cluster has namespaces.
	OnNamespaceOps func(top *topology.View, ops []kv.Op)

	// Holds tags the results of clients. It may be nil.
	Holds *hold.Table
	// Latencies measures how long the batches of clients take.
	Latencies *latency.Recorder
	// OnClientOps receives the operations that Do has completed, with their sender and their results.
	OnClientOps func(kv.BatchSender, []kv.Op, []kv.Result)
	// Reclaim, if not nil, frees space for rejected writes. It calls retry after each step, until
	// retry returns true or no more space can be freed.
	Reclaim func(retry func() bool)
	// SlowLog receives slow batches that the coordinator has not logged itself.
	SlowLog *activity.SlowLog
}

const (
	// modeChangeTimeout is how long a write waits for its namespace's mode change to finish. A change
	// is quick if there are few keys, and other nodes learn of it shortly afterwards.
	// After this time, the write fails with replica.ErrModeChanging.
	modeChangeTimeout = time.Second
	// modePollInterval is how often such a write checks for a new topology.
	modePollInterval = 5 * time.Millisecond
)

// Do implements Coordinator. It dispatches a batch, and reports that of a client to the metrics and the slow log.
func (d *Dispatcher) Do(b *kv.Batch) {
	if isBackground(b) {
		d.Dispatch(b)
		return
	}
	first := len(b.Results)
	mayWrite := false
	for i := first; i < len(b.Ops) && !mayWrite; i++ {
		mayWrite = !command.IsReadOnly(&b.Ops[i])
	}
	b.Last = 0 // The coordinator sets it to the node that the batch has last waited for
	timer := d.Latencies.Start(mayWrite)
	d.Dispatch(b)
	if mayWrite && d.Reclaim != nil {
		d.retryAfterReclaim(b, first)
	}
	if !d.Holds.IsEmpty() {
		d.tagResults(b.Ops[first:], b.Results[first:])
	}
	took := d.Latencies.End(timer)
	if took >= d.SlowLog.Threshold() && !activity.AnyLogged(b.Results[first:]) {
		// The coordinator misses a slow batch if its timer fires late, as on an overloaded machine.
		timings := activity.Timings{LastNode: b.Last}
		if timings.LastNode != 0 {
			timings.Replicas = took.Milliseconds()
		}
		d.SlowLog.Record(&b.Ops[first], &b.Results[first], took, timings)
	}
	d.OnClientOps(b.Sender, b.Ops[first:len(b.Results)], b.Results[first:])
}

// Dispatch runs the operations that have no result yet, and records no latency. It splits a
// batch with keys of both modes into parts, and runs them in order.
func (d *Dispatcher) Dispatch(b *kv.Batch) {
	top := d.Topology()
	if !top.HasNamespaces() {
		d.Strong.Do(b)
		return
	}
	var deadline time.Time
	for len(b.Results) < len(b.Ops) {
		start := len(b.Results)
		ns := top.Locate(&b.Ops[start]).Namespace
		if isChangingMode(ns) && !command.IsReadOnly(&b.Ops[start]) {
			if deadline.IsZero() {
				deadline = time.Now().Add(modeChangeTimeout)
			}
			top = d.waitForNewTopology(top, deadline)
			if top == nil {
				top = d.Topology()
				b.Results = append(b.Results, kv.Result{Status: kv.Failed, Err: replica.ErrModeChanging})
			}
			continue
		}
		mode, end := top.Mode(ns), start+1
		if mode != topology.Strong && needsRound(&b.Ops[start]) { // The sender missed a change of mode
			b.Results = append(b.Results, kv.Result{Status: kv.Failed, Err: replica.ErrModeChanging})
			continue
		}
		for end < len(b.Ops) && (mode == topology.Strong || !needsRound(&b.Ops[end])) {
			next := top.Locate(&b.Ops[end]).Namespace
			if top.Mode(next) != mode || isChangingMode(next) {
				break
			}
			end++
		}
		part := kv.Batch{Ops: b.Ops[:end], Results: b.Results, Values: b.Values, Last: b.Last}
		if mode == topology.Strong {
			d.Strong.Do(&part)
		} else {
			d.Eventual.Do(&part)
		}
		b.Results, b.Values = part.Results, part.Values
		b.Last = part.Last
		if d.OnNamespaceOps != nil && !isBackground(b) {
			d.OnNamespaceOps(top, b.Ops[start:len(b.Results)])
		}
	}
}

// needsRound reports whether only the coordinator of strong keys can run op.
func needsRound(op *kv.Op) bool { return op.Kind == kv.Program || op.UsesGroup() }

func isChangingMode(ns *topology.Namespace) bool { return ns != nil && ns.Change != nil }

// waitForNewTopology returns the topology that replaces top, or nil if none arrives by the deadline.
func (d *Dispatcher) waitForNewTopology(top *topology.View, deadline time.Time) *topology.View {
	for time.Now().Before(deadline) {
		if current := d.Topology(); current != top {
			return current
		}
		time.Sleep(modePollInterval)
	}
	return nil
}

// Replicator is a coordinator that can replicate keys: strong keys to a quorum, and always-writable keys to the
// reachable replicas.
type Replicator interface {
	EnsureReplicated(keys [][]byte) error
}

// EnsureReplicated passes each key to the Replicator for its consistency mode.
func EnsureReplicated(top *topology.View, strong, eventual Replicator, keys [][]byte) error {
	if !top.HasNamespaces() {
		return strong.EnsureReplicated(keys)
	}
	var strongKeys, eventualKeys [][]byte
	for _, k := range keys {
		if top.IsEventual(k) {
			eventualKeys = append(eventualKeys, k)
		} else {
			strongKeys = append(strongKeys, k)
		}
	}
	return errors.Join(strong.EnsureReplicated(strongKeys), eventual.EnsureReplicated(eventualKeys))
}
