package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/tools/lincheck"
)

// loseQuorum wipes two nodes at once, which exceeds the fault tolerance, so acknowledged writes may
// be lost. An operator gives up the lost buckets. All guarantees must then hold for new keys.
func (sim *Simulation) loseQuorum() {
	sim.awaitSettled("before the quorum loss")
	checked := sim.result.History
	sim.result.History = new(lincheck.History) // Not checked
	sim.runOnBus(0, "run quorum loss", func() {
		managers := sim.newestTopology().Managers
		managersLeft, wipesLeft := (len(managers)-1)/2, 2 // Keep a majority of the managers
		for _, i := range sim.bus.rng.Perm(sim.cfg.Nodes) {
			h := sim.hosts[i]
			if manager := slices.Contains(managers, h.endpoint.id); wipesLeft > 0 && (!manager || managersLeft > 0) {
				wipesLeft--
				if manager {
					managersLeft--
				}
				sim.wipeHost(h)
			}
		}
	})
	sim.operatorCalls.Go(func() { sim.runClients(10 * time.Second) })
	sim.giveUpLostBuckets()
	sim.operatorCalls.Wait()
	sim.awaitSettled("after giving up lost buckets")
	sim.restoreReplication()
	sim.keys.retireKeys() // Switch to new keys, and exclude the old ones from the final checks
	sim.result.History = checked
	sim.runClients(sim.cfg.Length)
}

// giveUpLostBuckets gives up the buckets of the wiped nodes, which cannot rejoin until then. It
// retries if the job is rejected. A call without a result counts as accepted; the caller then checks that the
// cluster settles.
func (sim *Simulation) giveUpLostBuckets() {
	request := api.JobRequest{Kind: string(topology.KindRebalance), GiveUpLost: true}
	isJoining := func(h *host) bool {
		n, _ := h.runningNode()
		return h.endpoint != nil && n == nil
	}
	for deadline := time.Now().Add(settleTimeout); ; {
		lost, err := false, error(nil)
		sim.runOnBus(3*time.Second, "give up", func() {
			top := sim.newestTopology()
			if lost = top != nil && slices.ContainsFunc(sim.hosts, isJoining); !lost {
				return
			}
			sim.callOperatorAPI(request, func(ctx context.Context, o api.Operator) error {
				job, err := o.StartJob(ctx, request)
				if err == nil && job.ID == 0 {
					return errors.New("no job was started")
				}
				return err
			}, func(e error) {
				sim.mu.Lock()
				err = e
				sim.mu.Unlock()
			})
		})
		time.Sleep(10 * time.Second) // callOperatorAPI runs the call in the background, with this timeout
		sim.mu.Lock()
		rejection := err
		sim.mu.Unlock()
		if lost && rejection == nil {
			sim.countAction("lost buckets given up")
			return
		}
		if time.Now().After(deadline) {
			sim.fail(fmt.Errorf("give up lost buckets: %w", rejection))
			return
		}
	}
}
