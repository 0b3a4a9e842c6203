package sim

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

// MigrationFault is a fault to inject at one step of a job that migrates buckets.
// Config.NoFaults disables the random faults, but neither this fault nor the loss of messages.
type MigrationFault struct {
	Job   string // One of MigrationJobs; "" means any job that runs
	Step  string // One of MigrationSteps
	Fault string // One of StepFaults
	// Required delays healing and the final checks until the fault is injected. It needs a Job.
	Required bool
}

// MigrationJobs are the jobs that a MigrationFault can start.
var MigrationJobs = []string{"attach", "detach", "replace", "weigh"}

// MigrationSteps are the steps of a migration, in order. A step is reached when it is first
// observed.
var MigrationSteps = []string{
	"joining",           // Some node has the topology with joining replicas
	"all joining",       // All nodes have it
	"digests requested", // A current replica requests digests
	"records sent",      // The first records arrive
	"transfer reported", // A current replica reports a transferred bucket
	"switched",          // Some node reads from the new replica set
	"all switched",      // All nodes do
	"released",          // Some node knows that the old replicas are released
	"dropped",           // Some node has dropped its old copy
	"all dropped",       // All have, and the topology records it
}

// StepFaults are the faults that can be injected at a step.
var StepFaults = []string{
	"crash leader", "crash manager", "crash leaving", "crash joining", "crash staying",
	"power cut", "crash half", "stall leader", "stall leaving", "isolate leader", "second job", "cancel",
}

// stepWatcher tracks the progress of a migration toward the configured step.
type stepWatcher struct {
	MigrationFault
	reached map[string]bool
	done    bool
	healed  bool // The fault period is over
	drops   int
	job     int // ID of the watched job, if Job is ""
}

// These RPC numbers mirror internal/replication/bucketrpc. If they diverge, the steps are never
// observed and TestFaultAtMigrationStep fails.
const (
	msgSurvey  = 8
	msgRecords = 9
)

var settledPattern = regexp.MustCompile(`"settled":\{"epoch":\d+,"buckets":\[\d`)

// startMigration starts watching for the configured step, and starts the job 5 seconds later.
func (sim *Simulation) startMigration() {
	if sim.cfg.MigrationFault.Step == "" {
		return
	}
	sim.watcher = &stepWatcher{MigrationFault: sim.cfg.MigrationFault, reached: map[string]bool{}}
	if sim.watcher.Job == "" {
		return
	}
	if sim.watcher.Job == "replace" {
		sim.joinSpare(true /* manual */) // The new node holds no buckets until the job starts
	}
	sim.bus.scheduleAfter(5*time.Second, &event{name: "start migration", do: sim.startWatchedJob})
}

// startWatchedJob starts the configured job. A replace waits for its spare, which joins late if the
// network loses a message.
func (sim *Simulation) startWatchedJob() {
	if sim.watcher.healed {
		return
	}
	if sim.watcher.Job == "attach" {
		sim.joinSpare(false /* manual */) // The cluster attaches the new node automatically
		return
	}
	top := sim.newestTopology()
	attached := top.AttachedNodes()
	request := api.JobRequest{Kind: sim.watcher.Job, Nodes: []string{attached[sim.bus.rng.IntN(len(attached))].ID.String()}}
	switch sim.watcher.Job {
	case "replace":
		i := slices.IndexFunc(top.Nodes, func(n topology.Node) bool { return n.State == topology.Recognised })
		if i < 0 {
			sim.bus.scheduleAfter(time.Second, &event{name: "start migration", do: sim.startWatchedJob})
			return
		}
		request.Nodes = append(request.Nodes, top.Nodes[i].ID.String())
	case "weigh":
		request.Weight = 4
	}
	sim.requestJob(false /* running */, request)
}

// awaitStepFault waits until the configured fault has been injected.
func (sim *Simulation) awaitStepFault() {
	deadline := time.Now().Add(settleTimeout)
	for injected := false; !injected; {
		if time.Now().After(deadline) {
			sim.fail(fmt.Errorf("the migration did not reach step %q in %v", sim.cfg.MigrationFault.Step, settleTimeout))
			return
		}
		sim.runOnBus(101*time.Millisecond, "poll", func() { injected = sim.watcher.done })
	}
}

// watchSteps runs after each event and injects the fault when its step is reached.
func (sim *Simulation) watchSteps(e *event) {
	h := sim.watcher
	if h == nil || h.healed || h.done && h.Job != "" {
		return
	}
	top := sim.newestTopology()
	if top == nil {
		return
	}
	if h.Job == "" && top.Job != nil && top.Job.ID != h.job {
		sim.rearmWatcher(h, top.Job.ID)
	}
	if h.done {
		return
	}
	some, all := migrationState{}, migrationState{joining: true, leaving: true}
	for _, o := range sim.hosts {
		if n, _ := o.runningNode(); n != nil {
			s := migrationStateOf(n.Topology())
			some, all = migrationState{some.joining || s.joining, some.leaving || s.leaving, some.pendingDelete || s.pendingDelete}, migrationState{all.joining && s.joining, all.leaving && s.leaving, false}
		}
	}
	reach := func(step string, reached bool) {
		if reached && !h.reached[step] {
			h.reached[step] = true
			sim.countFault("step " + step)
			sim.logf("STEP %s at epoch %d", step, top.Epoch)
			if step == h.Step {
				h.done = true
				sim.countFault("injected " + h.Fault)
				sim.injectStepFault(h.Fault, top)
			}
		}
	}
	isRequest := e.name == "request" && len(e.body) > 0 && e.kind == peer.MsgBucketRPC
	job := top.Job != nil
	reach("joining", job && some.joining)
	reach("all joining", job && all.joining)
	reach("digests requested", job && some.joining && isRequest && e.body[0] == msgSurvey)
	reach("records sent", job && isRequest && e.body[0] == msgRecords)
	reach("transfer reported", job && e.name == "RPC response" && settledPattern.Match(e.body))
	reach("switched", job && some.leaving)
	reach("all switched", job && all.leaving)
	reach("released", h.reached["switched"] && some.pendingDelete)
	reach("dropped", h.reached["released"] && sim.droppedBuckets() > h.drops)
	reach("all dropped", h.reached["released"] && !some.pendingDelete)
	if !h.reached["switched"] {
		h.drops = sim.droppedBuckets()
	}
}

// rearmWatcher switches to a new job. If the last fault was injected, it picks a new step and
// fault.
func (sim *Simulation) rearmWatcher(h *stepWatcher, job int) {
	if h.done {
		h.Step, h.Fault, h.done = MigrationSteps[sim.bus.rng.IntN(len(MigrationSteps))], StepFaults[sim.bus.rng.IntN(len(StepFaults))], false
	}
	h.job = job
	clear(h.reached)
}

// migrationState says which migration phases occur in one node's topology.
type migrationState struct{ joining, leaving, pendingDelete bool }

func migrationStateOf(t *topology.Topology) (s migrationState) {
	for i := range t.ReplicaSets {
		s.joining = s.joining || len(t.ReplicaSets[i].Joining) > 0
		s.leaving = s.leaving || len(t.ReplicaSets[i].Leaving) > 0
		s.pendingDelete = s.pendingDelete || len(t.ReplicaSets[i].PendingDelete) > 0
	}
	return s
}

// droppedBuckets returns the number of buckets that the running hosts have dropped.
func (sim *Simulation) droppedBuckets() (n int) {
	for _, h := range sim.hosts {
		if h.endpoint != nil {
			n += h.engine.droppedBuckets()
		}
	}
	return n
}

func (sim *Simulation) injectStepFault(fault string, top *topology.Topology) {
	sim.logf("FAULT %s", fault)
	victim := sim.chooseVictim(fault, top)
	switch fault {
	case "power cut":
		sim.crashAll()
	case "crash half":
		sim.crashHalf()
	case "cancel":
		sim.controlJobFrom(sim.bus.rng.IntN(len(sim.hosts)), api.JobAction{Action: "cancel"})
	case "second job":
		sim.requestJob(sim.watcher.Step != "all dropped", api.JobRequest{Kind: string(topology.KindRebalance)})
	case "stall leader":
		sim.stallHost(victim, 10*time.Second)
	case "stall leaving": // Its messages arrive after the other nodes have advanced
		sim.stallHost(victim, 2*time.Second)
	case "isolate leader":
		sim.isolateHost(victim)
		sim.bus.scheduleAfter(5*time.Second, &event{name: "heal", do: sim.healPartitions})
	default:
		sim.crashHost(victim)
		sim.scheduleRestart(victim, 10*time.Second)
	}
}

// chooseVictim returns a host in the role that fault targets, or a random host if there is none.
// It takes the first running manager for the leader.
func (sim *Simulation) chooseVictim(fault string, top *topology.Topology) *host {
	var ids []kv.NodeID
	for _, id := range top.Managers {
		if sim.endpointOf(id) != nil {
			ids = append(ids, id)
		}
	}
	switch {
	case len(ids) > 1 && fault == "crash manager":
		return sim.endpointOf(ids[1]).host
	case len(ids) > 0 && (fault == "crash leader" || fault == "stall leader" || fault == "isolate leader"):
		return sim.endpointOf(ids[0]).host
	}
	for i := range top.ReplicaSets {
		s := &top.ReplicaSets[i]
		old, next := s.Replicas, s.Joining
		if len(s.Leaving) > 0 {
			old, next = s.Leaving, s.Replicas
		}
		if len(next) == 0 {
			old, next = slices.Concat(s.PendingDelete, s.Replicas), s.Replicas
		}
		for _, seat := range slices.Concat(old, next) {
			n, ok := top.NodeBySeat(seat)
			inOld, inNext := slices.Contains(old, seat), slices.Contains(next, seat)
			role := (fault == "crash leaving" || fault == "stall leaving") && !inNext || fault == "crash joining" && !inOld || fault == "crash staying" && inOld && inNext
			if e := sim.endpointOf(n.ID); ok && role && e != nil {
				return e.host
			}
		}
	}
	return sim.hosts[sim.bus.rng.IntN(len(sim.hosts))]
}

// errSecondJob means that a job requested during another one did not fail with a conflict.
var errSecondJob = errors.New("a second job was not rejected with a conflict")

// requestJob starts a job at a random running node. If another job is running and there are no
// random faults, the request must be rejected.
// running means that the caller expects such a job.
func (sim *Simulation) requestJob(running bool, request api.JobRequest) {
	for _, i := range sim.bus.rng.Perm(len(sim.hosts)) {
		n, stopped := sim.hosts[i].runningNode()
		if n == nil {
			continue
		}
		sim.logf("OPERATOR %+v", request)
		sim.operatorCalls.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			job, err := n.Operator().StartJob(ctx, request)
			for !running && sim.isTransientRejection(err) && ctx.Err() == nil {
				time.Sleep(101 * time.Millisecond)
				job, err = n.Operator().StartJob(ctx, request)
			}
			sim.logf("OPERATOR %+v: %v", request, err)
			select {
			case <-stopped:
				return
			default:
			}
			switch {
			case !sim.cfg.NoFaults:
			case running && err == nil && n.Topology().Job == nil: // The first job had already ended
			case running && !errors.Is(err, api.ErrConflict):
				sim.fail(errors.Join(fmt.Errorf("%w: it is job %d", errSecondJob, job.ID), err))
			case !running && sim.watcher.done && errors.Is(err, api.ErrConflict): // The fault's own job may have interfered
			case !running && err != nil:
				sim.fail(fmt.Errorf("start job: %w", err))
			}
		})
		return
	}
}

// isTransientRejection reports whether requestJob should retry after err.
func (sim *Simulation) isTransientRejection(err error) bool {
	if errcode.Of(err) == errcode.CleanupPending { // Old copies await deletion; the CLI retries too
		return true
	}
	// Before the first fault, a lost message can make a running node appear to be down.
	return sim.cfg.NoFaults && errors.Is(err, api.ErrConflict) && !sim.watcher.done
}

// controlJobFrom sends action to the first running node at or after index from.
func (sim *Simulation) controlJobFrom(from int, action api.JobAction) {
	for i := range sim.hosts {
		n, _ := sim.hosts[(from+i)%len(sim.hosts)].runningNode()
		if n == nil {
			continue
		}
		sim.operatorCalls.Go(func() {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			_, err := n.Operator().ControlJob(ctx, action)
			sim.logf("OPERATOR %+v: %v", action, err)
		})
		return
	}
}
