package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/cluster/recovery"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/peer"
	"unkai/internal/store/datadir"
)

// host is a simulated machine that runs one node. boot counts the node's starts.
type host struct {
	number       int
	boot         int
	addr         string
	dir          string
	disk         *Disk
	hints        *Disk     // Hints for other nodes
	endpoint     *endpoint // Nil while down; owned by the bus goroutine
	stalledUntil time.Time
	slow         atomic.Pointer[runningSlowFault]
	hidesVerdict atomic.Bool   // See Degraded.HidesVerdicts
	skew         time.Duration // Clock offset
	backup       hostBackup    // Latest backup
	backups      int           // Number of backups taken
	manual       bool          // Waits for an operator to attach it
	fenced       bool          // The node has exited because a recovery left it out
	wasCorrupted bool
	causes       hostCauses
	ports        atomic.Pointer[ports] // Nil without Config.Ports

	mu         sync.Mutex
	node       *node.Node
	stopped    chan struct{} // Closed when the current boot ends
	shutdown   chan struct{} // Closed to shut the current boot down gracefully
	cancel     context.CancelFunc
	engine     *Engine
	hintEngine *Engine // Nil until the hint store is opened
	removed    bool    // The node was removed and its data discarded
}

// startHost boots h's node in a new goroutine. It runs on the bus goroutine. The new goroutine
// waits until the node crashes, shuts down or exits. onNodeExit handles an error during startup,
// unless the node has already crashed.
func (sim *Simulation) startHost(h *host) {
	h.boot++
	h.removed = false
	dir := filepath.Join(sim.cfg.Dir, fmt.Sprintf("%d.%d", h.number, h.boot))
	if err := copyDataDir(h.dir, dir); err != nil {
		sim.fail(err)
		return
	}
	h.dir = dir
	seed := sim.bus.rng.Uint64()
	rng := rand.New(rand.NewPCG(seed, uint64(h.number)))
	var mu sync.Mutex
	cfg := node.DefaultConfig()
	cfg.DataDir, cfg.Listen, cfg.HTTP, cfg.Peer, cfg.Buckets = dir, "", "", h.addr, buckets
	cfg.Log = sim.newLogger("host", h)
	cfg.FeatureLevel = cmp.Or(sim.cfg.FeatureLevel, cfg.FeatureLevel)
	if sim.cfg.Ports || sim.cfg.Backups != nil {
		h.ports.Store(newPorts(h))
		cfg.Listen = memcacheAddr
		cfg.Redis = newRedisSettings()
		cfg.Bind = h.ports.Load().bind
	}
	if h.manual {
		cfg.Attach = node.AttachManual
	}
	if sim.cfg.Zones > 0 {
		cfg.Zone = zoneName(h.number % sim.cfg.Zones)
	}
	cfg.AutoReplace, cfg.MinAutoReplace = sim.cfg.AutoReplace, time.Second
	cfg.Now = func() int64 { return sim.now().Add(h.clockSkew()).UnixMilli() }
	cfg.Rand = func() uint64 {
		mu.Lock()
		defer mu.Unlock()
		return rng.Uint64()
	}
	if sim.cfg.FirstCounter != 0 && h.number == 0 && h.boot == 1 {
		sim.reserveFirstCounter(&cfg)
	}
	disk := h.disk
	if sim.cfg.Memory {
		cfg.Store, disk = node.StoreMemory, sim.newDisk()
	}
	// The due index lists the records that need a sweep, for example because they expire.
	if seed%4 == 0 { // As after a rollback to a release without the index
		disk.due = dueState{isLost: true}
	}
	// order is a deterministic sort key for writes that become durable together.
	engine := Open(disk, seed, func(order []byte, done func()) {
		sim.bus.submitEvent(&event{name: "durable", from: kv.NodeID(h.number), body: order, schedule: func(e *event) {
			e.do = done
			sim.bus.scheduleAfter(0, e)
		}})
	})
	engine.onBulkWrite = func() {
		sim.bus.submitEvent(&event{name: "schedule bulk write fault", from: kv.NodeID(h.number), schedule: func(*event) { sim.onBulkWrite(h) }})
	}
	if sim.cfg.Degraded != nil && h.boot > 1 {
		engine.openDelay = degradedOpenDelay
	}
	engine.onBulkInterrupted = func() { sim.countAction("bulk write interrupted") }
	if !sim.cfg.Memory {
		engine.setSyncDelay(func() time.Duration { return h.slowDelay(SlowDisk) })
	}
	cfg.Engine = engine
	stopped := make(chan struct{})
	if sim.cfg.EventualW > 0 {
		cfg.OpenHints = sim.newHintOpener(h, seed, stopped)
	}
	if sim.cfg.Memory {
		cfg.Engine = memoryEngine{engine}
	}
	cfg.Expect = sim.cfg.Expect
	for i, o := range sim.hosts {
		if cfg.Expect > 0 && i < sim.cfg.Nodes || cfg.Expect == 0 && sim.isSeedOf(h, o) {
			cfg.Join = append(cfg.Join, o.addr)
		}
	}
	e := sim.newEndpoint(h)
	cfg.Network = func(self kv.NodeID) peer.Network {
		e.register(self)
		sim.bus.submitEvent(&event{name: "boot", from: self, schedule: func(*event) {
			h.endpoint = e
			sim.recheckLinks()
		}})
		return e
	}
	ctx, cancel := context.WithCancel(context.Background())
	shutdown := make(chan struct{})
	h.mu.Lock()
	h.engine, h.hintEngine, h.cancel, h.stopped, h.shutdown = engine, nil, cancel, stopped, shutdown
	h.mu.Unlock()
	sim.nodeGoroutines.Go(func() {
		n, err := node.Start(ctx, cfg)
		select {
		case <-stopped: // Crashed while starting
			if n != nil {
				sim.stopCrashedNode(n)
			} else if err := engine.Close(); err != nil {
				sim.fail(err)
			}
			return
		default:
		}
		if err != nil {
			if err := engine.Close(); err != nil {
				sim.fail(err)
			}
			sim.runOnBus(0, "exited", func() { sim.onNodeExit(h, stopped, err) })
			return
		}
		h.mu.Lock()
		h.node = n
		h.mu.Unlock()
		select {
		case <-stopped:
			sim.stopCrashedNode(n)
		case <-shutdown:
			sim.stopAndRestart(h, n, stopped)
		case <-n.Done():
			sim.runOnBus(0, "exited", func() { sim.onNodeExit(h, stopped, n.Err()) })
		}
	})
}

// isSeedOf reports whether h's --join lists o. Host 0 creates the cluster on its first boot. If it is still alone at a
// later one, it waits for each new seed, so it gets none that may never start.
func (sim *Simulation) isSeedOf(h, o *host) bool {
	return o != h && (h.number > 0 || h.boot > 1 && !o.isUnused())
}

func (sim *Simulation) newLogger(process string, h *host) *slog.Logger {
	if sim.cfg.Log == nil {
		return slog.New(slog.DiscardHandler)
	}
	return slog.New(slog.NewTextHandler(sim.cfg.Log, &slog.HandlerOptions{Level: slog.LevelDebug})).With(process, h.number)
}

// reserveFirstCounter creates a data directory whose ballots start at Config.FirstCounter.
func (sim *Simulation) reserveFirstCounter(cfg *node.Config) {
	kind := node.StoreDisk
	if sim.cfg.Memory {
		kind = node.StoreMemory
	}
	dir, err := datadir.Open(cfg.DataDir, kind, func() (uint64, error) { return cfg.Rand(), nil })
	if err == nil {
		err = errors.Join(dir.BallotFile().Reserve(sim.cfg.FirstCounter), dir.Close())
	}
	if err != nil {
		sim.fail(err)
	}
}

// onNodeExit does what a service manager would. An unexpected cause fails the simulation.
func (sim *Simulation) onNodeExit(h *host, stopped chan struct{}, err error) {
	select {
	case <-stopped: // Already crashed
		return
	default:
	}
	sim.logf("EXITED host %d: %v", h.number, err)
	switch {
	case errors.Is(err, recovery.ErrFenced):
		h.fenced = true
		sim.crashHost(h)
	case errors.Is(err, topology.ErrRemoved):
		h.engine.Crash() // A waiting node has not opened it, and so has not closed it
		sim.onNodeRemoved(h, stopped)
	case errors.Is(err, node.ErrRestart):
		sim.crashHost(h)
		sim.restartInPlace(h, sim.randomDuration(100*time.Millisecond))
	default:
		sim.fail(fmt.Errorf("host %d stopped unexpectedly: %w", h.number, err))
		sim.crashHost(h)
	}
}

// restartInPlace restarts a crashed host at its address after a delay.
func (sim *Simulation) restartInPlace(h *host, delay time.Duration) {
	boot := h.boot
	sim.bus.scheduleAfter(delay, &event{name: "restart", do: func() {
		if h.boot == boot && h.endpoint == nil {
			sim.startHost(h)
		}
	}})
}

// newDisk returns an empty disk. With SkipSome, WriteNew skips some records, as a real engine may.
// With FakeSync, a crash can lose acknowledged writes, which tests the simulation's checks.
func (sim *Simulation) newDisk() *Disk { return &Disk{FakeSync: sim.cfg.FakeSync, SkipSome: true} }

// stopCrashedNode ends the goroutines of a crashed node.
func (sim *Simulation) stopCrashedNode(n *node.Node) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	_ = n.Stop(ctx) // Fails because the disk has crashed
}

// crashHost stops h's node as a power loss would.
func (sim *Simulation) crashHost(h *host) {
	if h.endpoint == nil {
		return
	}
	h.markDisturbed(time.Now())
	if p := h.ports.Load(); p != nil {
		p.crashed.Store(true)
	}
	sim.endProcess(h)
}

// endProcess ends the current boot of h.
func (sim *Simulation) endProcess(h *host) {
	h.causes.downAt = time.Now()
	e := h.endpoint
	if e == nil {
		return
	}
	h.endpoint = nil
	e.mu.Lock()
	e.dead = true
	e.mu.Unlock()
	e.failCalls(0)
	for _, o := range sim.liveEndpoints() {
		o.failCalls(e.id)
	}
	h.mu.Lock()
	h.node = nil
	h.cancel()
	h.engine.Crash()
	if h.hintEngine != nil {
		h.hintEngine.Crash()
	}
	close(h.stopped)
	h.mu.Unlock()
	// A resumed original loses its disks too. Until it reached a peer, it may have acknowledged writes alone.
	if sim.cfg.Memory || e == sim.resumed {
		sim.recordLostCopies(h, "", h.durableDisks())
	}
	sim.recheckLinks()
}

// copyDataDir copies a data directory, so that a crashed node cannot modify the files of the next
// boot. An empty from copies nothing.
func copyDataDir(from, to string) error {
	if from == "" {
		return nil
	}
	if err := os.CopyFS(to, os.DirFS(from)); err != nil {
		return fmt.Errorf("copy a node's files: %w", err)
	}
	return nil
}

func (h *host) runningNode() (*node.Node, chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.node, h.stopped
}

func (h *host) isStalled() bool { return h.stalledUntil.After(time.Now()) }

func (h *host) clockSkew() time.Duration {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.skew
}
