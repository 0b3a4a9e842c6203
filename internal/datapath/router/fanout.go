package router

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
	"unkai/internal/telemetry/activity"
)

// fanout sends the operations of one batch to their coordinators and collects the results.
// Operations are identified by their index in the batch. Fanouts are pooled.
//
// It works in passes. A pass waits for all of its calls, and the next one sends the operations that may be retried
// to other nodes.
//
// handleResult retries two kinds of write in doubt. One is a compare-and-swap of a strong key that can take effect
// at most once. The other is a plain set or delete of an always-writable key. That write carries a deadline,
// after which the first node can no longer start it. Attempt IDs let a retried set cancel its earlier attempts.
type fanout struct {
	router        *Router
	batch         *kv.Batch
	calls         []*nodeCall    // Of the current pass
	freeCalls     []*nodeCall    // Reusable calls from earlier batches
	completed     chan *nodeCall // Receives each call that has ended; never full
	lastCompleted *nodeCall      // For the slow log
	start         time.Time
	deadline      time.Time
	backoff       time.Duration       // Last wait for a newer topology
	readOnly      bool                // The batch has no writes
	direct        bool                // Strong reads try this node first, to save a hop (canReadDirectly)
	tried         map[int][]kv.NodeID // Per operation: nodes that could not run it
	inDoubt       map[int]kv.Result   // Per operation: the first in-doubt result
	peers         *nodestate.View     // Fixed for one pass, so that all operations on a key go to the same node
	known         []knownValue        // Local values that responses may omit (known_value.go)
	notBefore     time.Time           // Retries wait until an unresponsive node can no longer start its writes

	extended   bool          // extendForFailover has added time to retry always-writable keys
	firstWrite uint64        // Write ID of the batch's first operation; 0 until assigned
	retries    map[int]uint8 // Per operation: attempts that ended in doubt

	isHedge           bool // The batch repeats reads of another fanout
	hedgeTimer        *time.Timer
	hasAbandonedCalls bool // A call may still be in flight, so the fanout must not be reused
}

// nodeCall holds the operations of one pass that go to the same node.
type nodeCall struct {
	peer.Call
	fanout       *fanout
	to           kv.NodeID
	ops          []int    // Indexes into the batch
	firstOp      int      // For the slow log
	local        kv.Batch // Used only during runLocally
	sentAt       time.Time
	expiresAt    time.Time // When the node can no longer start the writes that have a deadline
	isClockQuery bool      // The call is a clock query, and the operations follow its response

	hedgeAfter   time.Duration // See hedgeDelay; 0 unless the call is in flight and not yet hedged
	hedgesIfSlow bool          // The call is in flight, and is hedged if its node is slow
	abandoned    bool          // A hedge has answered the operations
}

// CallDone passes the call to the goroutine that runs its fanout.
func (nc *nodeCall) CallDone(*peer.Call) { nc.fanout.completed <- nc }

func shouldRerouteAny(results []kv.Result) bool {
	for i := range results {
		if shouldReroute(&results[i]) {
			return true
		}
	}
	return false
}

// shouldReroute reports whether a result indicates that another node should run the operation.
func shouldReroute(r *kv.Result) bool {
	if r.Err == nil || r.Status != kv.Failed {
		return false
	}
	return errors.Is(r.Err, coordinator.ErrNotReplica) ||
		errors.Is(r.Err, coordinator.ErrNeedsCoordinator) || lacksQuorum(r)
}

// lacksQuorum reports whether the coordinator reached too few replicas. Such an operation is
// retried only on live nodes.
func lacksQuorum(r *kv.Result) bool { return errors.Is(r.Err, coordinator.ErrTooFewReplicas) }

// run completes the operations in [first, last) that have no result or must be rerouted. The
// timeout counts from start.
func (f *fanout) run(router *Router, b *kv.Batch, first, last int, readOnly bool, start time.Time) {
	valueBytes := 0
	for i := first; i < last; i++ {
		valueBytes += len(b.Ops[i].Value)
	}
	f.router = router
	f.batch = b
	f.readOnly = readOnly
	f.start = start
	// Allow twice the coordinator's extra time, because the values must reach it first.
	extra := replica.ExtraTimeout(valueBytes) + coordinator.LongBatchTimeout(last-first)
	f.deadline = f.start.Add(router.cfg.Timeout + 2*extra + router.distanceAllowance(b.Ops[first:last]))
	if cap(f.completed) < last-first {
		f.completed = make(chan *nodeCall, last-first)
	}
	pendingOps := make([]int, 0, 16)
	for i := first; i < last; i++ {
		if r := &b.Results[i]; r.Status == kv.Unanswered {
			pendingOps = append(pendingOps, i)
		} else if shouldReroute(r) {
			f.markTried(i, router.cfg.Self)
			pendingOps = append(pendingOps, i)
		}
	}
	for pass := 0; len(pendingOps) > 0; pass++ {
		pendingOps = f.runPass(pendingOps, pass)
	}
	if elapsed := time.Since(f.start); elapsed >= router.cfg.SlowLog.Threshold() && !f.isHedge {
		f.logSlowBatch(first, last, elapsed)
	}
}

// logSlowBatch logs a slow batch that no coordinator has logged. The time went to retries or to the
// network, so the entry names the node that responded last.
func (f *fanout) logSlowBatch(first, last int, elapsed time.Duration) {
	if activity.AnyLogged(f.batch.Results[first:last]) {
		return
	}
	timings, slowOp := activity.Timings{Forwarded: true}, first
	if f.lastCompleted != nil {
		timings.LastNode, slowOp = f.lastCompleted.to, f.lastCompleted.firstOp
	}
	f.router.cfg.SlowLog.Record(&f.batch.Ops[slowOp], &f.batch.Results[slowOp], elapsed, timings)
}

// maxPooledBuffers limits the total buffer size that a pooled fanout retains, in bytes.
// One large batch would otherwise pin its memory for as long as small ones reuse the fanout.
const maxPooledBuffers = 2 << 20

// reset clears the fanout for reuse. All calls have completed, so they are reusable too.
func (f *fanout) reset() {
	for _, nc := range f.calls {
		nc.ops = nc.ops[:0]
		nc.Err = nil
		nc.isClockQuery = false
		f.freeCalls = append(f.freeCalls, nc)
	}
	clear(f.calls)
	size := 0
	for _, nc := range f.freeCalls {
		size += cap(nc.Body) + cap(nc.Reply)
	}
	if size > maxPooledBuffers {
		f.freeCalls = nil
	}
	clear(f.known)
	*f = fanout{
		calls:      f.calls[:0],
		freeCalls:  f.freeCalls,
		completed:  f.completed,
		known:      f.known[:0],
		hedgeTimer: f.hedgeTimer,
	}
}

func (f *fanout) newCall(to kv.NodeID) *nodeCall {
	last := len(f.freeCalls) - 1
	if last < 0 {
		return &nodeCall{fanout: f, to: to}
	}
	nc := f.freeCalls[last]
	f.freeCalls = slices.Delete(f.freeCalls, last, last+1)
	nc.to = to
	return nc
}

// markTried records that a node could not run operation i, so that the next pass picks another.
func (f *fanout) markTried(i int, node kv.NodeID) {
	if f.tried == nil {
		f.tried = map[int][]kv.NodeID{}
	}
	f.tried[i] = append(f.tried[i], node)
	if node != f.router.cfg.Self && !isBackground(f.batch) {
		f.router.retried.Add(1)
	}
}

const (
	// maxPasses limits the retries of a batch that has time left. It must stay below 255, because
	// fanout.retries holds uint8 counts.
	// After the last pass, an operation fails or stays in doubt.
	maxPasses = 32
	_         = uint64(math.MaxUint8 - maxPasses - 1)
	// These bound the exponential backoff while waiting for a newer topology.
	// The maximum is far below the default request timeout, so a request gets many attempts.
	minTopologyBackoff = time.Millisecond
	maxTopologyBackoff = 64 * time.Millisecond
)

// shouldAwaitTopology reports whether to retry operation i after every candidate node has
// redirected it. In that case this node or the others have an outdated topology, or the coordinator is
// connected but does not serve yet.
func (f *fanout) shouldAwaitTopology(i, pass int) bool {
	if f.isHedge || len(f.tried[i]) == 0 {
		return false
	}
	wasRedirected := shouldReroute(&f.batch.Results[i]) && !lacksQuorum(&f.batch.Results[i])
	return wasRedirected && pass < maxPasses && time.Now().Before(f.deadline)
}

// isOvertaken reports whether a later write of the same key may have been applied. Retrying
// operation i would then reorder the client's pipeline.
func (f *fanout) isOvertaken(i int) bool {
	op := &f.batch.Ops[i]
	for j := i + 1; j < len(f.batch.Results); j++ {
		later := &f.batch.Ops[j]
		if !bytes.Equal(op.Key, later.Key) || command.IsReadOnly(later) {
			continue
		}
		if status := f.batch.Results[j].Status; status != kv.Unanswered && status != kv.Failed {
			return true
		}
	}
	return false
}

// repeatReads adds to nc the completed reads that follow the retried operation i on its key. They
// could otherwise miss its write, or return an older version than its read. Reads after the key's
// next write are left to that write.
func (f *fanout) repeatReads(nc *nodeCall, i int, pendingOps []int) {
	op := &f.batch.Ops[i]
	for j := i + 1; j < len(f.batch.Results); j++ {
		if !bytes.Equal(op.Key, f.batch.Ops[j].Key) {
			continue
		}
		_, pending := slices.BinarySearch(pendingOps, j)
		switch {
		case !command.IsReadOnly(&f.batch.Ops[j]):
			if pending || f.batch.Results[j].Status != kv.Failed {
				return
			}
		case !pending && !f.isInCall(j):
			nc.ops = append(nc.ops, j)
			if f.tried != nil { // If both are sent again, they must choose the same node
				f.tried[j] = slices.Clone(f.tried[i])
			}
		}
	}
}

// isInCall reports whether the current pass already sends operation i.
func (f *fanout) isInCall(i int) bool {
	return slices.ContainsFunc(f.calls, func(nc *nodeCall) bool { return slices.Contains(nc.ops, i) })
}

func (f *fanout) sleepBackoff() {
	f.backoff = min(max(2*f.backoff, minTopologyBackoff), maxTopologyBackoff)
	time.Sleep(f.backoff)
}

// pickNode returns the node for the next attempt at operation i, or 0 if none is left.
func (f *fanout) pickNode(top *topology.View, i int) kv.NodeID {
	switch op := &f.batch.Ops[i]; {
	case f.isHedge:
		return f.router.pickHedgeNode(top, f.peers, op, f.tried[i])
	case f.direct && len(f.tried[i]) == 0 && !top.Locate(op).IsEventual:
		return f.router.cfg.Self
	default:
		return f.router.pickNode(top, f.peers, op, f.tried[i], f.readOnly)
	}
}

// shouldGiveUp reports whether operation i has no usable node, pass or time left. node is the next node to
// try, or 0.
func (f *fanout) shouldGiveUp(i int, node kv.NodeID, pass int) bool {
	if node == 0 {
		return true
	}
	res := &f.batch.Results[i]
	needsLiveNode := lacksQuorum(res) || res.Status == kv.InDoubt
	if needsLiveNode && !f.peers.IsUp(node) {
		return true
	}
	if pass > maxPasses {
		return true
	}
	return pass > 0 && laterOf(time.Now(), f.notBefore).After(f.deadline)
}

// assignOps starts a pass, and fills f.calls. An operation that joins no call keeps its last result.
// assignOps returns the operations that wait for a newer topology.
func (f *fanout) assignOps(top *topology.View, pendingOps []int, pass int) (postponed []int) {
	clear(f.calls)
	f.calls = f.calls[:0]
	f.peers = f.router.cfg.Peers.Load()
	for _, i := range pendingOps {
		res := &f.batch.Results[i]
		isRetry := pass > 0 || res.Status != kv.Unanswered
		if isRetry && !f.readOnly && f.isOvertaken(i) {
			if res.Status == kv.Unanswered { // It missed its deadline; see handleResult
				*res = kv.Result{Status: kv.Failed, Err: coordinator.ErrRequestExpired}
			}
			continue
		}
		node := f.pickNode(top, i)
		if node == 0 && f.shouldAwaitTopology(i, pass) {
			delete(f.tried, i)
			// NoRedirect lets another replica run the round that a read needs, instead of the key's coordinator.
			// A read-only batch first backs off once, because the key may be changing coordinators. A batch with
			// writes keeps the flag, because a later write would overtake a redirected read.
			f.batch.Ops[i].NoRedirect = f.backoff > 0 || !f.readOnly
			postponed = append(postponed, i)
			continue
		}
		if f.isFullEverywhere(top, i, node) { // A replica was full, and the next node is not a replica
			continue
		}
		if f.shouldGiveUp(i, node, pass) {
			if !lacksQuorum(res) && (res.Status == kv.Unanswered || shouldReroute(res)) {
				*res = kv.Result{Status: kv.Failed, Err: errNoReplica}
			}
			continue
		}
		k := slices.IndexFunc(f.calls, func(nc *nodeCall) bool { return nc.to == node })
		if k < 0 {
			k = len(f.calls)
			f.calls = append(f.calls, f.newCall(node))
		}
		f.calls[k].ops = append(f.calls[k].ops, i)
		if isRetry {
			f.repeatReads(f.calls[k], i, pendingOps)
		}
	}
	return postponed
}

// runPass sends each operation to one node, waits for the results, and returns the operations that
// must be sent again.
func (f *fanout) runPass(pendingOps []int, pass int) (remaining []int) {
	router := f.router
	top := router.cfg.Topology()
	remaining = f.assignOps(top, pendingOps, pass)
	awaitTopology := len(remaining) > 0
	if !f.notBefore.IsZero() && len(f.calls) > 0 {
		time.Sleep(time.Until(f.notBefore))
	}
	// Send the remote calls first, so that they run concurrently with the local one.
	var localCall *nodeCall
	waiting := 0
	for _, nc := range f.calls {
		nc.sortOps(top) // Batch order, with always-writable keys first
		if nc.to == router.cfg.Self {
			localCall = nc
			continue
		}
		if !isBackground(f.batch) {
			router.forwarded.Add(int64(len(nc.ops)))
		}
		nc.firstOp = nc.ops[0]
		nc.sendRequest()
		waiting++
	}
	if localCall != nil {
		remaining = append(remaining, localCall.runLocally()...)
	}
	for waiting > 0 {
		// If awaitCall hedges, it returns nil and the number of calls that no longer need their response.
		nc, answered := f.awaitCall()
		waiting -= answered
		if nc == nil {
			continue
		}
		f.lastCompleted = nc
		more, retry := nc.readResponse()
		remaining = append(remaining, retry...)
		if more {
			nc.sendRequest()
			continue
		}
		waiting--
	}
	if awaitTopology {
		f.sleepBackoff()
	}
	slices.Sort(remaining)
	return remaining
}

// runLocally runs the call's operations on this node's coordinator, and returns those that must be
// sent again.
func (nc *nodeCall) runLocally() (remaining []int) {
	f, b := nc.fanout, &nc.local
	top := f.router.cfg.Topology()
	for _, i := range nc.ops {
		op := b.Add()
		*op = f.batch.Ops[i]
		op.Attempt = f.attemptID(top, i)
	}
	f.router.cfg.Local.Do(b)
	for k, i := range nc.ops {
		if f.handleResult(i, nc.to, b.Results[k]) {
			remaining = append(remaining, i)
		}
	}
	*b = kv.Batch{} // The batch has copied its values, and may wait for other nodes
	return remaining
}

// sendRequest starts the call. If a write needs a deadline and the node's clock is unknown, it sends
// a clock query instead, and the caller sends the call again after the response.
func (nc *nodeCall) sendRequest() {
	nc.Kind = peer.MsgOperations
	nc.Done = nc
	nc.Body = append(nc.Body[:0], wireVersion)
	nc.sentAt = time.Now()
	nc.setTimeout()
	top := nc.fanout.router.cfg.Topology()
	var deadline timestamp
	nc.expiresAt = time.Time{}
	nc.scheduleHedges(top)
	wasClockQuery := nc.isClockQuery
	nc.isClockQuery = false
	for _, i := range nc.ops {
		op := &nc.fanout.batch.Ops[i]
		if len(op.Beside) > 0 && !top.Locate(op).IsEventual { // A strong key has no siblings
			single := *op
			single.Beside = nil
			op = &single
		}
		if version := nc.fanout.readKnownValue(top, i); !version.IsZero() {
			known := *op
			known.KnownBallot, known.KnownEpoch = version.Ballot, version.Epoch
			op = &known
		}
		if !needsDeadline(top, op) {
			nc.Body = appendOp(nc.Body, op, false, 0)
			continue
		}
		if nc.expiresAt.IsZero() {
			if !wasClockQuery && !nc.fanout.router.knowsClock(nc.to, maxClockAge) {
				nc.Body = appendClockQuery(nc.Body[:0])
				nc.isClockQuery = true
				break
			}
			deadline, nc.expiresAt = nc.requestDeadline(top)
		}
		attempt := *op
		attempt.Attempt = nc.fanout.attemptID(top, i)
		nc.Body = appendOp(nc.Body, &attempt, true, deadline)
	}
	nc.fanout.router.cfg.Network.Call(nc.to, &nc.Call)
}

// setTimeout gives the call the rest of the batch's time. A write that is sent to a busy node shortly before
// the deadline would end in doubt, so it gets the full timeout, and may extend it.
func (nc *nodeCall) setTimeout() {
	f, cfg := nc.fanout, &nc.fanout.router.cfg
	nc.Timeout = max(f.deadline.Sub(nc.sentAt), time.Millisecond)
	nc.Peers = nil
	if f.readOnly {
		return
	}
	nc.Peers = cfg.Peers // Lets the transport extend the timeout while the node is busy
	if f.peers.IsBusy(nc.to) {
		nc.Timeout = max(nc.Timeout, cfg.Timeout)
	}
}

// readResponse processes the node's response. more reports that it answered a clock query, so the
// call must be sent again. retry lists the operations for the next pass.
func (nc *nodeCall) readResponse() (more bool, retry []int) {
	f := nc.fanout
	if nc.Err != nil {
		return false, f.handleCallFailure(nc)
	}
	if nc.isClockQuery {
		if f.router.readClockQuery(nc.to, nc.Reply, nc.sentAt) {
			return true, nil
		}
		nc.Err = wire.ErrMalformed
		return false, f.handleCallFailure(nc)
	}
	r := wire.NewReader(nc.Reply)
	if r.U8() != wireVersion {
		r.Fail()
	}
	done, remoteTime := 0, timestamp(0)
	for r.Len() > 0 && done < len(nc.ops) {
		i := nc.ops[done]
		var res kv.Result
		ts := readResult(r, &res)
		if f.batch.Ops[i].Kind == kv.Program {
			decodeProgramOutcome(&res)
		}
		if res.HasKnownValue && !f.attachKnownValue(i, &res) {
			r.Fail()
		}
		if r.Failed() {
			break
		}
		remoteTime = cmp.Or(ts, remoteTime)
		if f.handleResult(i, nc.to, res) {
			retry = append(retry, i)
		}
		done++
	}
	if remoteTime != 0 {
		f.router.recordTimestamp(nc.to, remoteTime, nc.sentAt)
	}
	nc.ops = slices.Delete(nc.ops, 0, done)
	if r.Failed() || len(nc.ops) > 0 {
		nc.Err = wire.ErrMalformed
		return false, append(retry, f.handleCallFailure(nc)...)
	}
	return false, retry
}

// handleCallFailure handles a call that has failed. It returns the operations to retry: those
// that certainly had no effect or are safe to repeat. An earlier result from a coordinator takes
// precedence over the network error.
func (f *fanout) handleCallFailure(nc *nodeCall) (retry []int) {
	mayHaveExecuted := !nc.isClockQuery && peer.MayHaveExecuted(nc.Err)
	err := fmt.Errorf("node %v: %w", nc.to, nc.Err)
	if mayHaveExecuted && !nc.expiresAt.IsZero() {
		f.notBefore = laterOf(f.notBefore, nc.expiresAt.Add(replica.ExtraTimeout(len(nc.Body))))
	}
	f.extendForFailover(nc)
	for _, i := range nc.ops {
		if mayHaveExecuted && !command.IsReadOnly(&f.batch.Ops[i]) {
			if f.handleResult(i, nc.to, kv.Result{Status: kv.InDoubt, Err: err}) {
				retry = append(retry, i)
			}
			continue
		}
		if _, inDoubt := f.inDoubt[i]; !inDoubt && !shouldReroute(&f.batch.Results[i]) {
			f.batch.Results[i] = kv.Result{Status: kv.Failed, Err: err}
		}
		f.markTried(i, nc.to)
		retry = append(retry, i)
	}
	return retry
}
