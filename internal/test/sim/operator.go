package sim

import (
	"context"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// This file simulates a human operator, who starts and controls random jobs while the simulation injects faults.

// The operator's maximum pauses: when no job runs, when a node is dead, after an action, and before
// it resumes a paused job.
const (
	operatorIdlePause  = 12 * time.Second
	operatorAlertPause = 3 * time.Second
	operatorWatchPause = 500 * time.Millisecond
	maxJobPause        = 6 * time.Second
)

// scheduleOperator runs operator actions at random times until the fault period ends.
func (sim *Simulation) scheduleOperator(maxPause time.Duration) {
	sim.scheduleDuringFaults(sim.randomDuration(maxPause), "operator", func() {
		sim.collectEndedJobs()
		next := operatorIdlePause
		top := sim.newestTopology()
		if top != nil && (top.Job != nil || maxPause != operatorWatchPause) {
			sim.runOperatorAction(top)
			next = operatorWatchPause
		} else if top != nil && slices.ContainsFunc(top.AttachedNodes(), func(n topology.Node) bool { return sim.endpointOf(n.ID) == nil }) {
			next = operatorAlertPause
		}
		sim.scheduleOperator(next)
	})
}

func (sim *Simulation) randomDuration(d time.Duration) time.Duration {
	return time.Duration(sim.bus.rng.Int64N(int64(d)))
}

// runOperatorAction usually controls the running job, or starts a job if none runs.
func (sim *Simulation) runOperatorAction(top *topology.Topology) {
	rng := sim.bus.rng
	switch roll := rng.IntN(100); {
	case top.Job == nil && roll < 8:
		sim.startRepair()
	case top.Job == nil && roll < 20:
		sim.joinSpare(true /* manual */) // A spare for a later replace
	case top.Job == nil:
		sim.startJob(sim.chooseJob(top))
	case roll < 10:
		leader := sim.currentLeader(top)
		sim.controlJob(api.JobAction{Action: "pause"})
		sim.scheduleDuringFaults(sim.randomDuration(operatorWatchPause), "crash leader", func() { sim.maybeCrashLeader(leader) })
		sim.bus.scheduleAfter(sim.randomDuration(maxJobPause), &event{name: "resume job", do: func() { sim.resumeJob(leader) }})
	case roll < 13:
		sim.controlJob(api.JobAction{Action: "cancel"})
	case roll < 22:
		// The throttle is in bytes per second per node. 0 removes the limit.
		sim.controlJob(api.JobAction{Action: "throttle", Throttle: int64(rng.IntN(3)) << 8})
	case roll < 30:
		sim.startJob(sim.chooseJob(top))
	}
}

// resumeJob retries until the paused job has resumed. leader was the leader when the job was
// paused.
func (sim *Simulation) resumeJob(leader kv.NodeID) {
	top := sim.newestTopology()
	if top != nil && (top.Job == nil || !top.Job.Paused) {
		return
	}
	if top != nil && leader != 0 && sim.currentLeader(top) != leader {
		sim.countAction("paused across a leader change")
		leader = 0 // Count it only once
	}
	sim.controlJob(api.JobAction{Action: "resume"})
	sim.bus.scheduleAfter(operatorWatchPause, &event{name: "resume job", do: func() { sim.resumeJob(leader) }})
}

// jobChoice is a job that the operator may start. Its request takes one node from each list of
// candidates.
type jobChoice struct {
	name       string
	weight     int // Relative probability
	request    api.JobRequest
	candidates [][]topology.Node
}

// chooseJob picks a random job that applies to the topology, or the choice named "nothing".
func (sim *Simulation) chooseJob(top *topology.Topology) jobChoice {
	r := sim.bus.rng
	var live, dead, unattached, manual []topology.Node
	for _, n := range top.Nodes {
		switch up := sim.endpointOf(n.ID) != nil; {
		case n.State == topology.Attached && up:
			live = append(live, n)
		case n.State == topology.Attached:
			dead = append(dead, n)
		case n.State == topology.Recognised && up:
			unattached = append(unattached, n)
			if n.ManualAttach {
				manual = append(manual, n)
			}
		}
	}
	request := func(k topology.ChangeKind) api.JobRequest { return api.JobRequest{Kind: string(k)} }
	// KindWeigh changes a weight or a zone.
	reweigh, rezone := request(topology.KindWeigh), request(topology.KindWeigh)
	reweigh.Weight, rezone.Zone = 1+r.IntN(4), new(zoneName(r.IntN(max(sim.cfg.Zones, 1))))
	choices := []jobChoice{
		{"nothing", 8, api.JobRequest{}, nil},
		{"attach", 15, request(topology.KindAttach), [][]topology.Node{unattached}},
		{"detach", 10 + 80*min(len(dead), 1), request(topology.KindDetach), [][]topology.Node{live}},
		{"detach dead", 30, request(topology.KindDetach), [][]topology.Node{dead}},
		{"replace", 30, request(topology.KindReplace), [][]topology.Node{live, manual}},
		{"replace dead", 60, request(topology.KindReplace), [][]topology.Node{dead, manual}},
		{"weigh", 4, reweigh, [][]topology.Node{top.Nodes}},
		{"rebalance", 4, request(topology.KindRebalance), nil},
		{"rezone", 10, rezone, [][]topology.Node{top.Nodes}},
	}
	if sim.cfg.Resize {
		resize := request(topology.KindReplicas)
		resize.Replicas = 2 + r.IntN(4)
		choices = append(choices, jobChoice{"replicas", 60, resize, nil})
	}
	total := 0
	for i := range choices {
		in := &choices[i]
		for _, nodes := range in.candidates {
			if len(nodes) == 0 {
				in.weight = 0
			}
		}
		switch n := len(top.JobHistory); {
		case in.name == "rebalance" && n > 0 && top.JobHistory[n-1].Outcome == topology.JobCancelled:
			in.weight *= 10 // A cancelled job leaves the placement uneven
		case in.name == "detach" && len(live) <= 3, in.name == "detach dead" && len(live) < 2, in.name == "rezone" && sim.cfg.Zones == 0:
			in.weight = 0 // Too few nodes would remain to tolerate a crash, or there are no zones
		}
		total += in.weight
	}
	at := r.IntN(total)
	for _, in := range choices {
		if at -= in.weight; at < 0 {
			for _, nodes := range in.candidates {
				in.request.Nodes = append(in.request.Nodes, nodes[r.IntN(len(nodes))].ID.String())
			}
			return in
		}
	}
	panic("job weights do not add up")
}

// callOperatorAPI runs do at a random running node, in a new goroutine. It passes the result to
// onResult unless that node has crashed.
func (sim *Simulation) callOperatorAPI(what any, do func(context.Context, api.Operator) error, onResult func(error)) {
	for _, i := range sim.bus.rng.Perm(len(sim.hosts)) {
		n, stopped := sim.hosts[i].runningNode()
		if n == nil {
			continue
		}
		sim.logf("OPERATOR at host %d: %+v", i, what)
		sim.pendingOperatorCalls.Add(1)
		sim.operatorCalls.Go(func() {
			defer sim.pendingOperatorCalls.Add(-1)
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			defer cancel()
			err := do(ctx, n.Operator())
			sim.logf("OPERATOR at host %d: %+v: %v", i, what, err)
			select {
			case <-stopped:
			default:
				onResult(err)
			}
		})
		return
	}
}

// startJob requests a job, and also counts rejections due to a running job.
func (sim *Simulation) startJob(in jobChoice) {
	if in.request.Kind == "" {
		return
	}
	in.request.Force = sim.chancePerMille(500) // With Force, transfers to a down node wait for it
	var job api.Job
	dead := slices.ContainsFunc(sim.newestTopology().AttachedNodes(), func(n topology.Node) bool { return sim.endpointOf(n.ID) == nil })
	sim.callOperatorAPI(in.request, func(ctx context.Context, o api.Operator) (err error) {
		job, err = o.StartJob(ctx, in.request)
		return err
	}, func(err error) {
		switch {
		case err == nil && job.ID != 0:
			sim.mu.Lock()
			sim.jobNames[job.ID] = in.name
			sim.mu.Unlock()
			if in.name == "detach" && dead {
				sim.countAction("drain while a node is down")
			}
		case errcode.Of(err) == errcode.JobRunning:
			sim.countAction("second job rejected")
		}
	})
}

func (sim *Simulation) controlJob(o api.JobAction) {
	sim.callOperatorAPI(o, func(ctx context.Context, op api.Operator) error {
		_, err := op.ControlJob(ctx, o)
		return err
	}, func(err error) {
		if err == nil {
			sim.countAction(o.Action)
		}
	})
}

// startRepair starts an anti-entropy repair of all buckets or of one.
func (sim *Simulation) startRepair() {
	var request api.RepairRequest
	if sim.chancePerMille(500) {
		request.Bucket = new(sim.bus.rng.IntN(buckets))
	}
	sim.callOperatorAPI(request, func(ctx context.Context, o api.Operator) error {
		_, err := o.StartRepair(ctx, request)
		return err
	}, func(err error) {
		if err == nil {
			sim.countAction("repair")
		}
	})
}

func zoneName(n int) string { return string(rune('a' + n)) }

func (sim *Simulation) countAction(what string) {
	sim.mu.Lock()
	sim.result.Actions[what]++
	sim.mu.Unlock()
}

// collectEndedJobs saves the job history, of which the cluster keeps only the latest entries.
func (sim *Simulation) collectEndedJobs() {
	if top := sim.newestTopology(); top != nil {
		for _, j := range top.JobHistory {
			sim.endedJobs[j.ID] = j
		}
	}
}

// countEndedJobs counts the ended jobs by name and outcome.
func (sim *Simulation) countEndedJobs() {
	for id, j := range sim.endedJobs {
		name := sim.jobNames[id]
		switch {
		case j.Auto:
			name = string(j.Kind) + " (automatic)"
		case name == "":
			name = string(j.Kind)
		}
		sim.countAction(fmt.Sprintf("%s: %s", name, j.Outcome))
		if len(j.UnresponsiveNodes) > 0 {
			sim.countAction("job abandoned for an unresponsive node")
		}
	}
}
