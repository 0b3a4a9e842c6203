package eventual

import (
	"slices"
	"sync"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/store"
)

const (
	// numFallbacks is the number of fallback nodes that a fetch queries for hints, in addition to
	// the replicas.
	numFallbacks    = 2
	maxPooledBuffer = 64 << 10
)

// batch is the coordinator's state for one unkai.Batch. Batches are pooled.
type batch struct {
	coord        *Coordinator
	client       *unkai.Batch
	top          *topology.View
	self         topology.Node
	now          int64
	tasks        []*task
	draining     bool      // Responses must not trigger new requests
	refetchStart time.Time // Shared by all awaitFetches calls; zero until the first
	pendingNodes []pendingNode

	repairOnly  bool // EnsureReplicated: merge the replicas' records and apply no operation
	allReplicas bool // DeleteEverywhere: read and wait for every replica
	isStarting  bool // See Config.IsStarting

	wake       wait.Signal
	timer      *time.Timer
	mu         sync.Mutex // Guards generation and completed
	generation uint64     // Responses to requests of earlier generations are discarded
	completed  []*request
	processing []*request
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
	generation  uint64
	task        *task
	to          unkai.NodeID // 0 for this node
	isFetch     bool         // A remote Fetch; other remote requests are Merges
	isLocalRead bool         // A local Read; other local requests are Updates
	isPreferred bool         // A Merge that the operation waits for; see task.isPreferred
}

var requestPool = sync.Pool{New: func() any { return new(request) }}

func (bt *batch) newRequest(t *task, to unkai.NodeID) *request {
	req := requestPool.Get().(*request)
	req.batch, req.generation, req.task, req.to, req.isFetch, req.isLocalRead = bt, bt.generation, t, to, false, false
	req.key = append(req.key[:0], t.op.Key...)
	req.Epoch, req.Bucket, req.Hash, req.Key = t.route.Epoch, t.bucket, t.hash, req.key
	req.Causal, req.Done, req.Buf = &req.args, req, req.Buf[:0]
	req.Access, req.NoValue, req.Fetched, req.Accessed = store.NoAccess, false, false, 0
	return req
}

func (req *request) OnCallDone(*replica.Call) {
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
	req.Reset()
	req.batch, req.task, req.args.Record, req.args.Mutate = nil, nil, store.Record{}, nil
	if cap(req.Buf) > maxPooledBuffer {
		req.Buf = nil
	}
	requestPool.Put(req)
}

// Do runs, in order, the operations of b that have no result yet.
func (c *Coordinator) Do(b *unkai.Batch) {
	running := c.running.registerBatch()
	defer running.Add(-1)
	bt := c.batches.Get().(*batch)
	bt.client, bt.top, bt.now = b, c.cfg.Topology(), c.cfg.Now()
	self, ok := bt.top.Node(c.cfg.Self)
	if !ok {
		for len(b.Results) < len(b.Ops) {
			b.Results = append(b.Results, unkai.Result{Status: unkai.Failed, Err: coordinator.ErrNotReplica})
		}
		bt.returnToPool()
		return
	}
	bt.self = self
	bt.isStarting = c.cfg.IsStarting != nil && c.cfg.IsStarting()
	c.observeOrder(bt.top)
	for len(b.Results) < len(b.Ops) {
		n := len(b.Results)
		last := min(len(b.Ops), n+maxTasks)
		b.Results = slices.Grow(b.Results, last-n)[:last]
		bt.runOps(b.Ops[n:last], b.Results[n:last])
	}
	bt.returnToPool()
}

// maxTasks limits the operations of a batch that run concurrently.
const maxTasks = 256

func (bt *batch) returnToPool() {
	bt.abandonRequests()
	for _, t := range bt.tasks {
		t.reset()
	}
	bt.client, bt.top, bt.repairOnly = nil, nil, false
	bt.allReplicas = false
	bt.isStarting = false
	bt.coord.batches.Put(bt)
}

// runOps takes ops through the steps in the package comment and fills in results.
func (bt *batch) runOps(ops []unkai.Op, results []unkai.Result) {
	for len(bt.tasks) < len(ops) {
		bt.tasks = append(bt.tasks, newTask(bt))
	}
	tasks := bt.tasks[:len(ops)]
	bt.refetchStart = time.Time{}
	valueBytes := 0
	for i := range ops {
		valueBytes += len(ops[i].Value)
	}
	bt.startTasks(tasks, ops, results)
	if bt.awaitNewerTopology(tasks) {
		bt.startTasks(tasks, ops, results)
	}
	for _, t := range tasks { // In order, so that each operation sees the earlier ones
		if t.result.Status == unkai.Unanswered {
			t.applyLocally()
		}
	}
	// Wait for the write quorums, then send hints in place of the replicas that did not confirm.
	done := func() bool { return !slices.ContainsFunc(tasks, (*task).shouldWait) }
	timeout := bt.coord.peerTimeout() + replica.TransferTime(valueBytes, bt.coord.farthestRoundTrip())
	if bt.allReplicas {
		timeout = max(timeout, bt.coord.cfg.Timeout/2)
	}
	bt.awaitMerges(tasks, timeout, done)
	for _, t := range tasks {
		t.sendHints()
	}
	bt.waitUntil(timeout, done)
	// The local write gets the full timeout.
	bt.waitUntil(bt.coord.cfg.Timeout+replica.ExtraTimeout(valueBytes), func() bool { return !slices.ContainsFunc(tasks, func(t *task) bool { return t.local == localPending }) })
	for _, t := range tasks {
		t.setFinalStatus()
	}
	bt.abandonRequests()
}

// startTasks assigns the operations to tasks, and fetches the keys that need it.
func (bt *batch) startTasks(tasks []*task, ops []unkai.Op, results []unkai.Result) {
	fetching := false
	for i, t := range tasks {
		results[i] = unkai.Result{}
		t.startOp(&ops[i], &results[i])
		if t.result.Status == unkai.Unanswered && !t.canSkipFetch() {
			fetching = bt.fetchFromPeers(t) || fetching
		}
	}
	if fetching {
		bt.awaitFirstFetches(tasks)
	}
}

// abandonRequests processes the responses received so far and discards all later ones.
func (bt *batch) abandonRequests() {
	bt.mu.Lock()
	bt.generation++
	bt.mu.Unlock()
	bt.draining = true
	bt.processResponses()
	bt.draining, bt.pendingNodes = false, bt.pendingNodes[:0]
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
	if req.task.handleResponse(req) {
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
			if bt.processResponses(); done() {
				return
			}
		case <-bt.timer.C:
			bt.processResponses()
			return
		}
	}
}
