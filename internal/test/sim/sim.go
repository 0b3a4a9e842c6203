package sim

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"runtime"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/tools/lincheck"
	"unkai/internal/tools/lincheck/checktest"
)

// Config describes a simulation. Seed, Dir and Length are required. The other fields have usable
// zero values.
type Config struct {
	Seed   uint64
	Dir    string        // Parent of the nodes' data directories
	Length time.Duration // Duration of the fault period, in virtual time
	// Nodes and MaxNodes are the initial and maximum cluster size. They default to 3 and 5.
	Nodes, MaxNodes int
	// Expect, if not 0, starts all nodes with the same settings. They bootstrap a cluster once this
	// many are up.
	Expect int
	// Zones is the number of zones. With 0, nodes have no zone.
	Zones int
	// Distances, if set, delays the messages between sites; see ThreeSites.
	Distances Distances
	// AutoReplace is how long a node is dead before it is replaced or detached automatically. 0
	// disables this.
	AutoReplace time.Duration
	// Memory runs in-memory nodes, which lose all data in a crash.
	Memory bool
	// Clients is the number of clients, and ClientPause their mean pause between batches.
	Clients     int
	ClientPause time.Duration
	// Resize lets the operator change the replication factor.
	Resize bool
	// Flush adds flush_all to the faults.
	Flush bool
	// Clear adds clients that write, flush and delete prefixes. It requires EventualW and Find.
	Clear bool
	// Locks adds clients that update one key under a lock on another. It excludes Flush.
	Locks bool
	// Backups, if set, adds backups and restores.
	Backups *Backups
	// FirstCounter, if not 0, is the ballot counter at which the first node starts.
	FirstCounter uint64
	// List adds a client that lists all keys.
	List bool
	// Find makes that client run index queries too. It requires List.
	Find bool
	// EventualW, if not 0, creates an always-writable namespace with this W and R=1.
	EventualW int
	// ChangeRouting changes the home zones and the home node and, with faults, makes the always-writable
	// one local at times. It requires Zones.
	ChangeRouting bool
	// Outages, if not empty, replace the random faults, the operator and the clients. They require
	// EventualW.
	Outages []Outage
	// SlowNode, if set, replaces them too, and also requires EventualW.
	SlowNode *SlowNode
	// Ports adds gateways, and clients of the Redis and memcached ports. It excludes Flush.
	Ports bool
	// Groups makes the clients of the ports use keys with hash tags (groups.go). It requires Ports.
	Groups bool
	// Pipelines replaces the clients of the ports with those of pipelines.go. It requires Ports.
	Pipelines bool
	// PlannedWork replaces the random faults with graceful restarts and an upgrade. It requires Ports.
	PlannedWork bool
	// Degraded, if set, replaces the random faults and the operator with slow nodes that stay slow.
	Degraded *Degraded
	// FeatureLevel, if not 0, is the level at which the cluster starts.
	FeatureLevel int
	// Removals runs the scenarios of runRemovals before the clients start. It requires EventualW.
	Removals bool
	// NoFaults disables the random faults and the operator. The message faults of Network still occur.
	NoFaults bool
	// ShortStalls replaces the random faults with stalls that are too short to count as failures.
	ShortStalls bool
	// Bridge cuts the link between the first two nodes while the clients run. They then cannot take turns,
	// so they compete for keys at the third node.
	Bridge bool
	// Idle, if not 0, only measures an idle cluster for this duration.
	Idle time.Duration
	// FrequentFaults names the faults that get 8 times their usual weight.
	FrequentFaults []string
	// Network sets the message faults. nil selects a low rate of each.
	Network *NetworkFaults
	// LargeCluster runs the failure detection scenario. It requires Zones.
	// Connections then detect an unresponsive peer only during a request.
	LargeCluster bool
	// LoseQuorum ends the run by wiping more replicas than the cluster tolerates.
	LoseQuorum bool
	// Disaster ends the run with a permanent loss of nodes and a recovery.
	Disaster bool
	// FakeSync sets Disk.FakeSync, to test that the checks detect lost writes.
	FakeSync bool
	// MigrationFault, if it names a step, injects a fault at that step of its job. If it names no
	// job, it applies to the first job, and later jobs get random steps and faults.
	MigrationFault MigrationFault
	// Log, if not nil, receives all events and node logs.
	Log io.Writer
}

// Result is the outcome of a run.
type Result struct {
	History *lincheck.History
	// Trace is a hash of all events in order. If Seeded is true, equal seeds always give equal traces.
	Trace  uint64
	Events uint64
	// Numbers of operations by outcome.
	Completed, NotApplied, InDoubt int64
	// Numbers of messages between nodes and of goroutine wakeups during Config.Idle.
	Messages, Wakeups uint64
	Faults            map[string]int
	// Actions counts ended jobs, accepted operator actions and other notable events by name.
	Actions map[string]int
	// Err joins all failed checks of the run, such as a node that did not start or a cluster that did not
	// recover. Run does not check History for linearizability, so the caller must.
	Err error
}

const buckets = 16

// maxOverrun is more virtual time than the phases around the fault period need, even if they fail.
const maxOverrun = 24 * time.Hour

// seedGo seeds the Go runtime; seed 0 restores its usual randomness. It is nil without the overlay
// of internal/test/sim/seeded.
var seedGo func(seed uint64)

// Seeded reports whether the overlay is in use, so that a seed fully determines a run.
func Seeded() bool { return seedGo != nil }

// Simulation is one run: a cluster with its network, disks, clients and operator.
type Simulation struct {
	cfg                  Config
	bus                  *bus
	network              NetworkFaults
	linkDelay            atomic.Int64 // Added to every message; endpoint.RoundTrip reads it too
	hosts                []*host
	gateways             []*endpoint
	gatewayPorts         []*ports
	cut                  [][]bool // cut[from][to] drops messages in that direction
	nodeGoroutines       sync.WaitGroup
	operatorCalls        sync.WaitGroup
	pendingOperatorCalls atomic.Int64
	causes               causeLog
	mixed                checktest.MixedHistory
	keys                 keyPool
	result               Result
	watcher              *stepWatcher
	flushes              flushTracker
	carts                cartHistory
	clears               clearHistory
	backups              backupState
	replicaLost          bool      // A replica was lost and is not yet known to be restored
	cutOff               *endpoint // The original of a fork, or nil
	fork                 *fork     // Nil unless cutOff has a copy
	resumed              *endpoint // The last original that has returned
	endedJobs            map[int]topology.Job
	faultsEnd            time.Time // End of faults and operator actions

	mu       sync.Mutex
	errs     []error
	jobNames map[int]string // jobChoice names by job ID
	hostByID map[kv.NodeID]*host
}

// Run runs one simulation. It must be called in a testing/synctest bubble.
func Run(cfg Config) *Result {
	// The bus does not control the goroutines that one event wakes inside a node. On one core they
	// run in the same order each time.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	// The bus runs the garbage collector between events, where it cannot affect that order.
	defer debug.SetGCPercent(debug.SetGCPercent(-1))
	if seedGo != nil {
		seedGo(cfg.Seed | 1<<63)
		defer seedGo(0)
	}
	cfg.Nodes, cfg.MaxNodes = cmp.Or(cfg.Nodes, 3), cmp.Or(cfg.MaxNodes, 5)
	cfg.Clients, cfg.ClientPause = cmp.Or(cfg.Clients, 6), cmp.Or(cfg.ClientPause, 100*time.Millisecond)
	sim := &Simulation{cfg: cfg, bus: newBus(cfg.Seed), network: NetworkFaults{Loss: 3, Duplicate: 5, Slow: 3}}
	sim.result.History = new(lincheck.History)
	sim.result.Faults, sim.result.Actions = map[string]int{}, map[string]int{}
	sim.endedJobs, sim.jobNames = map[int]topology.Job{}, map[int]string{}
	sim.hostByID = map[kv.NodeID]*host{}
	sim.keys.cfg = cfg
	if cfg.Network != nil {
		sim.network = *cfg.Network
	}
	for i := range cfg.MaxNodes {
		sim.hosts = append(sim.hosts, &host{number: i, addr: fmt.Sprintf("host%d:1", i), disk: sim.newDisk(), hints: sim.newDisk()})
		sim.cut = append(sim.cut, make([]bool, cfg.MaxNodes))
	}
	if cfg.MigrationFault.Step != "" {
		sim.bus.onEvent = sim.watchSteps
	}
	if cfg.Log != nil {
		sim.bus.log = func(e *event) {
			sim.logf("%s %v>%v %d %.200q %x", e.name, e.from, e.to, e.kind, e.body, sim.bus.trace)
		}
	}
	stop := make(chan struct{})
	go func() {
		defer close(stop)
		sim.runPhases()
	}()
	sim.bus.run(stop, cfg.Length+cfg.Idle+maxOverrun)
	sim.result.Trace, sim.result.Events = sim.bus.trace, sim.bus.scheduled
	sim.result.Err = errors.Join(append(sim.errs, sim.mixed.Check())...)
	return &sim.result
}

func (sim *Simulation) logf(format string, args ...any) {
	if sim.cfg.Log != nil {
		_, err := fmt.Fprintf(sim.cfg.Log, "%s "+format+"\n", append([]any{time.Now().Format("15:04:05.000000000")}, args...)...)
		if err != nil {
			panic(err) // An incomplete log would mislead
		}
	}
}

func (sim *Simulation) fail(err error) {
	sim.mu.Lock()
	sim.errs = append(sim.errs, err)
	sim.mu.Unlock()
	sim.logf("%v", err)
}

func (sim *Simulation) countFault(name string) {
	sim.mu.Lock()
	sim.result.Faults[name]++
	sim.mu.Unlock()
}

// runOnBus runs f on the bus goroutine after d, and waits for it.
func (sim *Simulation) runOnBus(d time.Duration, name string, f func()) {
	done := make(chan struct{})
	sim.bus.submitEvent(&event{name: name, schedule: func(e *event) {
		e.do = func() { f(); close(done) }
		sim.bus.scheduleAfter(d, e)
	}})
	<-done
}

// runPhases drives the run: bootstrap, clients and faults, recovery, checks and shutdown.
func (sim *Simulation) runPhases() {
	if sim.cfg.Expect > 0 {
		sim.bootstrapConcurrently()
	} else {
		for i := range sim.cfg.Nodes {
			sim.runOnBus(time.Duration(i)*7*time.Millisecond+time.Duration(i), "start", func() { sim.startHost(sim.hosts[i]) })
		}
		sim.awaitSettled("after bootstrap")
	}
	if sim.cfg.Idle > 0 {
		sim.measureIdle()
		sim.stopAll()
		return
	}
	if sim.cfg.LargeCluster {
		sim.runLargeCluster()
	}
	if sim.cfg.EventualW > 0 {
		sim.createCartNamespace()
	}
	if sim.cfg.SlowNode != nil {
		sim.runSlowNode(*sim.cfg.SlowNode)
		sim.awaitSettled("after the slow fault")
		sim.readAllKeys()
		sim.stopAll()
		return
	}
	if len(sim.cfg.Outages) > 0 {
		sim.runOutages()
		sim.stopAll()
		return
	}
	if sim.cfg.Removals {
		sim.runRemovals()
	}
	if sim.cfg.Clear {
		sim.createClearNamespaces()
	}
	if sim.cfg.Find {
		sim.createIndex()
	}
	if sim.cfg.Groups {
		sim.createGroupNamespace()
	}
	if sim.cfg.Backups != nil {
		sim.prepareBackups()
	}
	stopGateways := func() {}
	if sim.cfg.Ports {
		stopGateways = sim.startGateways()
	}
	sim.bus.submitEvent(&event{name: "faults", schedule: func(*event) {
		sim.watchCauses()
		sim.startMigration()
		if sim.cfg.Bridge {
			sim.cutLink(sim.hosts[0], sim.hosts[1])
		}
		if sim.cfg.PlannedWork {
			sim.faultsEnd = time.Now().Add(sim.cfg.Length)
			sim.schedulePlannedWork()
		} else if sim.cfg.Degraded != nil {
			sim.faultsEnd = time.Now().Add(sim.cfg.Length)
			sim.startDegrading()
		} else if sim.cfg.ShortStalls {
			sim.faultsEnd = time.Now().Add(sim.cfg.Length)
			sim.scheduleShortStalls()
		} else if !sim.cfg.NoFaults {
			sim.faultsEnd = time.Now().Add(sim.cfg.Length)
			sim.scheduleFaults()
			sim.scheduleOperator(operatorIdlePause)
			if sim.cfg.AutoReplace > 0 { // Early, while unused hosts remain
				for _, from := range []time.Duration{0, sim.cfg.Length / 2} {
					sim.scheduleDuringFaults(from+sim.randomDuration(10*time.Second), "long crash", func() { sim.retryFault("long crash", 40, sim.crashAndAddSpare) })
				}
			}
		}
	}})
	sim.runClients(sim.cfg.Length)
	stopGateways()
	if sim.cfg.Degraded != nil {
		sim.checkBackgroundWork()
	}
	if sim.cfg.MigrationFault.Required {
		sim.awaitStepFault()
	}
	sim.runOnBus(0, "heal", sim.healAll)
	sim.operatorCalls.Wait()
	if sim.cfg.LoseQuorum {
		sim.loseQuorum()
	}
	if sim.cfg.Disaster {
		sim.runDisaster()
	}
	sim.awaitSettled("after the faults")
	// Before the checks, jobs fill the short replica sets, and reads and restarts reveal the undetected
	// corruption.
	sim.restoreReplication()
	sim.exposeCorruption()
	sim.awaitConvergence()
	sim.verifyWithRepair()
	sim.readAllKeys()
	sim.checkCarts()
	if sim.cfg.Clear {
		sim.checkClears()
	}
	if sim.cfg.Backups != nil {
		sim.checkBackups()
	}
	sim.runOnBus(0, "tally", sim.collectEndedJobs)
	sim.countEndedJobs()
	sim.checkNoSecondCluster()
	sim.stopAll()
}
