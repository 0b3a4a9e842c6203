package sim

import (
	"context"
	"errors"
	"fmt"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// The simulation acts as an operator here, so that the cluster settles after its faults.

// unblockJob removes the throttle of the running job and resumes it.
func (sim *Simulation) unblockJob() {
	for _, h := range sim.hosts {
		n, _ := h.runningNode()
		if n == nil {
			continue
		}
		for _, action := range []api.JobAction{{Action: "throttle"}, {Action: "resume"}} {
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			_, err := n.Operator().ControlJob(ctx, action)
			cancel()
			sim.logf("OPERATOR %+v: %v", action, err)
		}
	}
}

// restoreReplication runs jobs until no bucket is under-replicated, as unkai status advises an
// operator to. It retries requests that fail with a conflict.
func (sim *Simulation) restoreReplication() {
	const maxJobs = 10
	jobs := 0
	for deadline := time.Now().Add(settleTimeout); ; {
		var request api.JobRequest
		sim.runOnBus(5*time.Second, "check replication", func() {
			if top := sim.newestTopology(); top != nil && top.CountUnderReplicated() > 0 {
				request = sim.replicationJob(top)
			}
		})
		if request.Kind == "" {
			return
		}
		var rejection error
		sim.runOnBus(0, "fill replica sets", func() {
			sim.callOperatorAPI(request, func(ctx context.Context, o api.Operator) error {
				_, err := o.StartJob(ctx, request)
				return err
			}, func(err error) { rejection = err })
		})
		sim.operatorCalls.Wait()
		if rejection == nil {
			sim.countAction("replication restored by " + request.Kind)
			if jobs++; jobs > maxJobs {
				sim.fail(fmt.Errorf("%d jobs did not restore replication; the last was %+v, on the nodes %+v", jobs, request, sim.newestTopology().Nodes))
				return
			}
		} else if !errors.Is(rejection, api.ErrConflict) || time.Now().After(deadline) {
			sim.fail(fmt.Errorf("restore replication: %w", rejection))
			return
		}
		sim.awaitSettled("after restoring replication")
	}
}

// replicationJob returns a job that attaches the nodes left unattached by a cancelled job, or a
// rebalance if there are none.
func (sim *Simulation) replicationJob(top *topology.Topology) api.JobRequest {
	request := api.JobRequest{Kind: string(topology.KindAttach)}
	for _, n := range top.Nodes {
		if n.State == topology.Recognised {
			request.Nodes = append(request.Nodes, n.ID.String())
		}
	}
	if len(request.Nodes) == 0 {
		request.Kind = string(topology.KindRebalance)
	}
	return request
}

// onNodeRemoved resets the host of a removed node, so that it can join as a new node. It fails the
// run if the node held the only copy of a change.
func (sim *Simulation) onNodeRemoved(h *host, stopped chan struct{}) {
	lost := h.durableDisks()
	h.mu.Lock()
	defer h.mu.Unlock()
	select {
	case <-stopped:
		return // Already crashed or stopped
	default:
	}
	sim.logf("REMOVED host %d", h.number)
	if h.endpoint != nil {
		sim.closeGracefully(h.endpoint)
		h.endpoint.mu.Lock()
		h.endpoint.dead = true
		h.endpoint.mu.Unlock()
		h.endpoint = nil
	}
	close(stopped)
	h.cancel()
	h.node, h.stopped, h.removed, h.dir = nil, nil, true, ""
	if soleCopies := sim.recordLostCopies(h, "" /* onlyKey */, lost); len(soleCopies) > 0 {
		sim.fail(fmt.Errorf("host %d was removed although only it had the last changes of %q", h.number, soleCopies))
	}
	h.disk, h.hints = sim.newDisk(), sim.newDisk()
	sim.recheckLinks()
}
