package hostile_test

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/test/topologytest"
)

var (
	firstSeed = flag.Uint64("seed", 1, "seed of the first history")
	count     = flag.Int("histories", 0, "number of histories; 0 selects the number of the gate")
)

var errCrashed = errors.New("the node has crashed")

// run is one history.
type run struct {
	*cluster
	t     *testing.T
	nodes []*node
	start time.Time
	// clockRate makes the clocks run faster than the virtual time, so that watermarks can pass a write.
	clockRate int64

	// ctx ends the processes, and faultCtx the faults. Each WaitGroup holds the goroutines that its context ends.
	ctx, faultCtx      context.Context
	background, faults sync.WaitGroup
	engines            *enginePool
	// newest is the last topology that the managers have decided.
	newest atomic.Pointer[topology.Topology]
	// hasCompeted means that two coordinators were proposing at the same time.
	hasCompeted atomic.Bool
	// hasRepair is false in most runs with a strong key, because building the Merkle trees is slow.
	hasRepair bool
	repairID  atomic.Uint64
	// cutOff is a node that no other node reaches and that learns no topology, or 0.
	cutOff atomic.Uint64
	// slowTask holds the task that runs slowFactor times slower than usual, or 0.
	slowTask atomic.Int32

	mu    sync.Mutex
	rng   *rand.Rand
	links [maxNodes][maxNodes]link
	// lossPercent is the share of the calls that break.
	lossPercent int
	log         []string
}

const maxNodes = 6

// runHistories runs a workload for many seeds. It stops at the first failure, and prints that run's log.
func runHistories(t *testing.T, usual int, clusters []*cluster, workload func(*run)) (total int) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // A seed then repeats its run, except for simultaneous events
	total = usual
	if *count != 0 {
		total = *count
	}
	// A sync.Pool keeps its coordinator alive for one more collection. Paced collections would count those as live
	// memory, and grow further and further apart.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	const runsPerCollection = 50
	engines := new(enginePool)
	defer engines.close(t)
	for seed := *firstSeed; seed < *firstSeed+uint64(total); seed++ {
		synctest.Test(t, func(t *testing.T) {
			r := &run{t: t, rng: rand.New(rand.NewPCG(seed, 1)), start: time.Now(), clockRate: 1, engines: engines}
			r.cluster = pick(r, clusters...)
			r.execute(workload)
			if t.Failed() {
				t.Logf("to repeat: -run '^%s$' -seed %d -histories 1\n%s", t.Name(), seed, strings.Join(r.log, "\n"))
			}
		})
		if seed%runsPerCollection == 0 {
			collectGarbage()
		}
	}
	return total
}

// collectGarbage runs a collection from a large stack frame. Go gives new goroutines the average stack size of the
// last collection. Each message runs in a new goroutine, which then need not grow its stack.
//
//go:noinline
func collectGarbage() {
	var frame [64 << 10]byte
	runtime.GC()
	runtime.KeepAlive(&frame)
}

func (r *run) execute(workload func(*run)) {
	var stop context.CancelFunc
	r.ctx, stop = context.WithCancel(context.Background())
	r.newest.Store(r.first)
	r.hasRepair = r.isEventual || r.intN(3) == 0
	if r.isEventual {
		r.clockRate = pick[int64](r, 1, 100)
	}
	for _, id := range r.first.NodeIDs() {
		n := &node{id: id, skew: pick[int64](r, 0, 0, 30, 500), syncScale: r.pickScale(), pauseScale: r.pickScale()}
		n.topology.Store(r.first)
		r.nodes = append(r.nodes, n)
	}
	if r.isEventual && r.intN(3) == 0 {
		pick(r, r.nodes...).isLazy = true
	}
	r.resetLinks()
	for _, n := range r.nodes {
		r.startProcess(n, contents{}, contents{})
	}
	time.Sleep(300 * time.Millisecond) // Repair has started by then
	workload(r)
	stop()
	r.background.Wait()
	time.Sleep(time.Minute) // Abandoned rounds end
	r.engines.reclaim(r)
}

func (r *run) check(err error) {
	if err != nil {
		r.t.Error(err)
	}
}

func (r *run) logf(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.log = append(r.log, fmt.Sprintf("%10v %s", time.Since(r.start).Round(10*time.Microsecond), fmt.Sprintf(format, args...)))
}

func (r *run) node(id kv.NodeID) *node { return r.nodes[id-1] }

func (r *run) now() int64 { return 1_800_000_000_000 + r.clockRate*time.Since(r.start).Milliseconds() }

func (r *run) uint64() uint64 {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.rng.Uint64()
}

func (r *run) intN(n int) int { return int(r.uint64() % uint64(n)) }

func pick[T any](r *run, choices ...T) T { return choices[r.intN(len(choices))] }

func (r *run) pickScale() time.Duration {
	return pick[time.Duration](r, 1, 1, 3, 10, 40) * time.Millisecond
}

// delay returns a duration below scale. While faults last, some are longer than most rounds.
func (r *run) delay(scale time.Duration) time.Duration {
	if r.intN(8) == 0 && r.hasFaults() {
		scale = 60 * time.Millisecond
	}
	return 1 + time.Duration(r.intN(int(scale)))
}

func (r *run) hasFaults() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.faultCtx != nil && r.faultCtx.Err() == nil
}

// isLost returns true for the run's share of calls, divided by rarity.
func (r *run) isLost(rarity int) bool {
	roll := r.intN(100 * rarity)
	r.mu.Lock()
	defer r.mu.Unlock()
	return roll < r.lossPercent
}

func (r *run) isCutOff(id kv.NodeID) bool { return kv.NodeID(r.cutOff.Load()) == id }

func (r *run) link(from, to kv.NodeID) link {
	if from != to && (r.isCutOff(from) || r.isCutOff(to)) {
		return link{scale: time.Millisecond, isCut: true, seemsDown: true}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.links[from-1][to-1]
}

func (r *run) setLink(from, to kv.NodeID, l link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.links[from-1][to-1] = l
}

func (r *run) resetLinks() {
	for _, from := range r.nodes {
		for _, to := range r.nodes {
			r.setLink(from.id, to.id, link{scale: time.Millisecond})
		}
	}
}

// disturbLinks gives each link a random speed, and its sender random beliefs.
func (r *run) disturbLinks() {
	competes := r.intN(5) > 0
	for _, from := range r.nodes {
		for _, to := range r.nodes {
			l := link{scale: r.pickScale(), seemsSlow: r.intN(10) == 0}
			if from != to {
				l.seemsDown = r.intN(10) == 0
				l.skipsPermit = competes
			}
			r.setLink(from.id, to.id, l)
		}
	}
}

// isolate cuts a node off. The nodes may or may not notice.
func (r *run) isolate(n *node) {
	for _, other := range r.nodes {
		if other != n {
			r.setLink(n.id, other.id, link{scale: time.Millisecond, isCut: true, seemsDown: r.intN(3) > 0})
			r.setLink(other.id, n.id, link{scale: time.Millisecond, isCut: true, seemsDown: r.intN(3) > 0})
		}
	}
}

// pickReplica returns a process that some node takes for a replica of the key.
func (r *run) pickReplica() *process {
	members := pick(r, r.nodes...).view().Route(r.bucket).Members
	return r.node(pick(r, members...)).process.Load()
}

// withFaults runs clients beside faults and background work. Afterwards the cluster is healthy.
func (r *run) withFaults(clients int, client func()) {
	ctx, stop := context.WithCancel(r.ctx)
	loss := pick(r, 0, 5, 15, 30)
	r.mu.Lock()
	r.faultCtx = ctx
	r.lossPercent = loss
	r.mu.Unlock()
	r.disturbLinks()
	r.startFaults()

	var running sync.WaitGroup
	for range clients {
		running.Go(client)
	}
	running.Wait()

	stop()
	r.faults.Wait()
	r.mu.Lock()
	r.lossPercent = 0
	r.mu.Unlock()
	r.resetLinks()
	for _, n := range r.nodes {
		n.process.Load().disk.setFull(false)
		n.learn(r.newest.Load())
	}
}

// pause waits for a random time, and reports whether the faults continue.
func (r *run) pause(scale time.Duration) bool {
	time.Sleep(r.delay(scale))
	return r.hasFaults()
}

// repeat runs an action at random intervals while the faults last, in one of so many runs.
func (r *run) repeat(odds int, scale time.Duration, action func()) {
	if r.intN(odds) > 0 {
		return
	}
	r.faults.Go(func() {
		for r.pause(scale) {
			action()
		}
	})
}

func (r *run) startFaults() {
	r.repeat(1, 15*time.Millisecond, r.sweep)
	r.repeat(3, 15*time.Millisecond, r.sweep)
	if r.hasRepair {
		r.repeat(1, 150*time.Millisecond, r.requestRepair)
	}
	r.repeat(4, 400*time.Millisecond, func() {
		p, losesPower := r.pickReplica(), r.intN(2) == 0
		r.logf("node %d restarts; power loss: %t", p.id, losesPower)
		p.restart(losesPower)
	})
	r.repeat(4, 200*time.Millisecond, func() {
		r.disturbLinks()
		if n := pick(r, r.nodes...); r.intN(2) == 0 {
			r.logf("node %d is cut off", n.id)
			r.isolate(n)
		}
	})
	r.repeat(8, 100*time.Millisecond, func() {
		p, isFull := r.pickReplica(), r.intN(2) == 0
		r.logf("node %d is full: %t", p.id, isFull)
		p.disk.setFull(isFull)
	})
}

func (r *run) sweep() {
	if r.isDue(sweepTask) {
		r.sweepAt(r.pickReplica())
	}
}

func (r *run) sweepAt(p *process) {
	if stored := p.disk.current().record; !stored.Tombstone && stored.Epoch >= p.view().FlushEpoch && stored.Ballot != 0 {
		return // A sweep would find nothing
	}
	_ = p.sweeper.Sweep(p.ctx, r.bucket) // A crash or a full disk fails a sweep
}

func (r *run) requestRepair() {
	for _, n := range r.nodes {
		_ = n.process.Load().repairer.StartRepair(r.repairID.Add(1), []kv.Bucket{r.bucket}) // Too many may be running
	}
}

// publish decides a topology, and lets the nodes learn of it at random times. It returns once isReady holds for the
// seats that have.
func (r *run) publish(top *topology.Topology, isReady func(informed []kv.Seat) bool) {
	r.newest.Store(top)
	route := top.Route(r.bucket)
	r.logf("epoch %d: members %d, joining %t, migrating %t, flushed %d", route.Epoch, route.Members, route.Joining, route.Migrating, top.FlushEpoch)
	learned := make(chan kv.Seat, len(r.nodes))
	reachable := 0
	for i, n := range r.nodes {
		if r.isCutOff(n.id) {
			continue
		}
		reachable++
		time.AfterFunc(r.delay(pick[time.Duration](r, 2, 10, 100)*time.Millisecond), func() {
			n.learn(top)
			learned <- top.Nodes[i].Seat
		})
	}
	var informed []kv.Seat
	for len(informed) < reachable && !isReady(informed) {
		informed = append(informed, <-learned)
	}
}

func atOnce([]kv.Seat) bool { return true }

// migrate does the leader's part of a migration, if the cluster has one and until the faults end.
func (r *run) migrate() {
	if r.migration == nil {
		return
	}
	r.publish(r.migration, atOnce)
	var copied []kv.Seat
	for !r.migration.IsCopied(r.bucket, copied) {
		if !r.pause(10 * time.Millisecond) {
			return
		}
		copied = nil
		for i, n := range r.nodes {
			if transferred, _ := n.process.Load().migrator.TransferredBuckets(); slices.Contains(transferred, r.bucket) {
				copied = append(copied, r.migration.Nodes[i].Seat)
			}
		}
	}
	moved := []kv.Bucket{r.bucket}
	switched := topologytest.Seal(r.migration.AdvanceMigrations(moved, nil, buckets, nil), nil)
	r.publish(switched, func(informed []kv.Seat) bool { return switched.CanRelease(r.bucket, informed) })
	r.publish(topologytest.Seal(switched.AdvanceMigrations(nil, moved, buckets, nil), nil), atOnce)
}

// startEpoch starts a new epoch that leaves the key as it is.
func (r *run) startEpoch() {
	r.publish(topologytest.Seal(r.newest.Load().FlushKeys(topology.FlushScope{Prefix: []byte("other")}, 0)), atOnce)
}
