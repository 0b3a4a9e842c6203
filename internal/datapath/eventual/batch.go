package eventual

import (
	"slices"
	"sync"
	"time"

	"unkai/internal/base/wait"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const (
	// numFallbacks is the number of fallback nodes that a fetch queries for hints, in addition to the replicas.
	numFallbacks = 2
	// maxPooledBuffer keeps the pools from retaining the buffers of large values.
	maxPooledBuffer = 64 << 10
)

// purpose is the reason for which a batch runs.
type purpose uint8

const (
	forClient       purpose = iota
	forRepair               // EnsureReplicated: merge the replicas' records and apply no operation
	forPrefixDelete         // DeleteEverywhere: read and wait for every replica
)

// batch is the coordinator's state for one kv.Batch. Batches are pooled.
//
// Each operation has an opState (op_state.go), which sends requests to the local store and to other nodes. Responses
// arrive on other goroutines, which queue them. The batch's goroutine processes them while it waits (waitUntil).
type batch struct {
	coord        *Coordinator
	client       *kv.Batch // The caller's operations and results
	top          *topology.View
	self         topology.Node
	now          int64         // When the batch arrived, in Unix milliseconds
	states       []*opState    // Reused from one call of runOps to the next
	draining     bool          // Responses must not trigger new requests
	refetchStart time.Time     // Shared by all awaitFetches calls; zero until the first
	pendingNodes []pendingNode // The nodes that owe a response to a fetch
	budget       coordinator.Budget

	purpose    purpose
	isStarting bool // This node has just started, so a replica that appears down may only lack a connection

	wake       wait.Signal // Notified when a request joins completed
	timer      *time.Timer
	mu         sync.Mutex // Guards generation and completed
	generation uint64     // Responses to requests of earlier generations are discarded
	completed  []*request // Responses that the batch has yet to process
	processing []*request // The buffer that is swapped with completed
}

func newBatch(c *Coordinator) *batch {
	bt := &batch{coord: c, wake: wait.NewSignal(), timer: time.NewTimer(time.Hour)}
	bt.timer.Stop()
	return bt
}

// request is a replica call to the local store or to another node.
type request struct {
	replica.Call
	args        replica.CausalArgs
	key         []byte // A copy, because the response may outlive the operation
	batch       *batch
	generation  uint64    // The batch's when the request was created
	owner       *opState  // The operation that sent it
	to          kv.NodeID // 0 for this node
	isFetch     bool      // A remote Fetch; other remote requests are Merges
	isLocalRead bool      // A local Read; other local requests are Updates
	isPreferred bool      // A Merge that the operation waits for; see opState.isPreferred
}

var requestPool = sync.Pool{New: func() any { return new(request) }}

func (bt *batch) newRequest(o *opState, to kv.NodeID) *request {
	req := requestPool.Get().(*request)
	req.batch = bt
	req.generation = bt.generation
	req.owner = o
	req.to = to
	req.isFetch = false
	req.isLocalRead = false
	req.key = append(req.key[:0], o.op.Key...)

	req.Epoch = o.route.Epoch
	req.Bucket = o.bucket
	req.Hash = o.hash
	req.Key = req.key
	req.Causal = &req.args
	req.Done = req
	req.Buf = req.Buf[:0]
	req.Access = store.NoAccess
	req.NoValue = false
	req.Fetched = false
	req.Accessed = 0
	return req
}

// OnCallDone queues the response for the batch's goroutine, unless the batch has abandoned the request.
func (req *request) OnCallDone(*replica.Call) {
	// A merge may omit the value. If the replica lacks that value, the request is resent and completes again.
	if req.tryResendWithValue() {
		return
	}
	bt := req.batch
	bt.mu.Lock()
	current := req.generation == bt.generation
	if current {
		bt.completed = append(bt.completed, req)
	}
	bt.mu.Unlock()
	if !current {
		req.returnToPool()
		return
	}
	bt.wake.Notify()
}

func (req *request) returnToPool() {
	req.clearForReuse()
	requestPool.Put(req)
}

// clearForReuse removes what the request's last use has set, and keeps its buffers.
func (req *request) clearForReuse() {
	req.Reset()
	req.batch = nil
	req.owner = nil
	req.args.Reset()
	if cap(req.Buf) > maxPooledBuffer {
		req.Buf = nil
	}
}

// Do runs, in order, the operations of b that have no result yet.
func (c *Coordinator) Do(b *kv.Batch) {
	running := c.running.registerBatch()
	defer running.Add(-1)
	bt := c.batches.Get().(*batch)
	bt.client = b
	bt.top = c.cfg.Topology()
	bt.now = c.cfg.Now()
	self, ok := bt.top.Node(c.cfg.Self)
	if !ok {
		b.Reject(coordinator.ErrNotReplica)
		bt.returnToPool()
		return
	}
	bt.self = self
	bt.isStarting = c.cfg.IsStarting != nil && c.cfg.IsStarting()
	// If this topology changes which nodes coordinate keys, the local records may be stale for a moment.
	// observeOrder then makes operations fetch first (coordinator_order.go).
	c.observeOrder(bt.top)
	for len(b.Results) < len(b.Ops) {
		n := len(b.Results)
		last := min(len(b.Ops), n+maxConcurrentOps)
		b.Results = slices.Grow(b.Results, last-n)[:last]
		bt.runOps(b.Ops[n:last], b.Results[n:last])
	}
	bt.returnToPool()
}

// maxConcurrentOps limits the operations of a batch that run concurrently. Each needs an opState, which
// the pooled batch retains.
// A longer batch runs in consecutive parts of this size.
const maxConcurrentOps = 256

func (bt *batch) returnToPool() {
	bt.abandonRequests()
	for _, o := range bt.states {
		o.reset()
	}
	bt.client = nil
	bt.top = nil
	bt.purpose = forClient
	bt.isStarting = false
	bt.coord.batches.Put(bt)
}

// runOps runs ops and fills in results. It first fetches each key, unless R is 1 and the local record can be
// trusted. applyLocally then merges the fetched records, applies the operation and sends a changed record to
// the replicas.
func (bt *batch) runOps(ops []kv.Op, results []kv.Result) {
	for len(bt.states) < len(ops) {
		bt.states = append(bt.states, newOpState(bt))
	}
	states := bt.states[:len(ops)]
	bt.refetchStart = time.Time{}
	valueBytes := 0
	for i := range ops {
		valueBytes += len(ops[i].Value)
	}
	bt.startOps(states, ops, results)
	// A node with a newer topology may have rejected a fetch. No operation is applied yet, so all can restart.
	if bt.awaitNewerTopology(states) {
		bt.startOps(states, ops, results)
	}
	for _, o := range states { // In order, so that each operation sees the earlier ones
		if o.result.Status == kv.Unanswered {
			o.applyLocally()
		}
	}
	// Wait for the write quorums, then send hints in place of the replicas that did not confirm.
	done := func() bool { return !slices.ContainsFunc(states, (*opState).shouldWait) }
	timeout := bt.coord.peerTimeout() + replica.TransferTime(valueBytes, bt.coord.farthestRoundTrip())
	if bt.purpose == forPrefixDelete {
		timeout = max(timeout, bt.coord.cfg.Timeout/2)
	}
	bt.awaitMerges(states, timeout, done)
	for _, o := range states {
		o.sendHints()
	}
	bt.waitUntil(timeout, done)
	bt.awaitLocalWrites(states, bt.coord.cfg.Timeout+replica.ExtraTimeout(valueBytes))
	for _, o := range states {
		o.setFinalStatus()
	}
	bt.abandonRequests()
}

// startOps initializes the state of each operation, and fetches the keys that need it.
func (bt *batch) startOps(states []*opState, ops []kv.Op, results []kv.Result) {
	earlier := bt.client.Results[:len(bt.client.Results)-len(results)]
	bt.budget.Start(ops, bt.client.Ops, earlier)
	fetching := false
	for i, o := range states {
		results[i] = kv.Result{}
		o.startOp(&ops[i], &results[i])
		if size, ok := bt.budget.Admit(o.op, bt.coord.cfg.StoredSize); !ok && o.result.Status == kv.Unanswered {
			*o.result = bt.budget.Defer(o.op, size)
		}
		if o.result.Status == kv.Unanswered && !o.canSkipFetch() {
			fetching = bt.fetchFromPeers(o) || fetching
		}
	}
	if fetching {
		bt.awaitFirstFetches(states)
	}
}

// abandonRequests processes the responses received so far and discards all later ones.
func (bt *batch) abandonRequests() {
	bt.mu.Lock()
	bt.generation++
	bt.mu.Unlock()
	bt.draining = true
	bt.processResponses()
	bt.draining = false
	bt.pendingNodes = bt.pendingNodes[:0]
}

func (bt *batch) processResponses() {
	bt.mu.Lock()
	bt.processing, bt.completed = bt.completed, bt.processing[:0]
	bt.mu.Unlock()
	for i, req := range bt.processing {
		bt.finishRequest(req)
		bt.processing[i] = nil
	}
	bt.processing = bt.processing[:0]
}

func (bt *batch) finishRequest(req *request) {
	if req.owner.handleResponse(req) {
		req.returnToPool()
	}
}

// waitUntil processes responses until done returns true or the timeout expires.
func (bt *batch) waitUntil(timeout time.Duration, done func() bool) {
	bt.processResponses()
	if done() {
		return
	}
	bt.timer.Reset(timeout)
	defer bt.timer.Stop()
	for {
		select {
		case <-bt.wake:
			bt.processResponses()
			if done() {
				return
			}
		case <-bt.timer.C:
			bt.processResponses()
			return
		}
	}
}
