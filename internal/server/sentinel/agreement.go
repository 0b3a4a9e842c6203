package sentinel

import (
	"context"
	"slices"
	"time"

	"unkai/internal/base/sliceutil"
	"unkai/internal/core/kv"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// Each sentinel votes for the node that it prefers as the master, and this file decides which master it names to
// clients. A node that is being cut off loses its peers one at a time, and in between it prefers itself as the
// master. Some libraries follow the announcement of any sentinel, so one vote must not cause a switch.

// agreementTimeout is below the time that libraries wait for a sentinel.
const agreementTimeout = 250 * time.Millisecond

// election is what one node knows about the votes.
type election struct {
	current  kv.NodeID // The master that it has named so far, or 0
	own      offer     // This node's offer, with its vote
	voters   []offer   // The other reachable sentinels that have a vote
	eligible int       // All known sentinels that can vote, including this one
	// rivals are the unreachable sentinels that would be a better master than its own vote.
	rivals []kv.NodeID
	// witnessed are the rivals that at least half of the cluster's members have failed to reach.
	witnessed []kv.NodeID
}

// countVotes returns the votes for a node, including this node's.
func (e *election) countVotes(id kv.NodeID) int {
	n := sliceutil.Count(e.voters, func(o offer) bool { return o.Vote == id })
	if e.own.Vote == id {
		n++
	}
	return n
}

// selectCandidate returns the offer to vote for, or the zero value. It runs before own is set. A master that
// has a majority stays among equally fit nodes, so that a returning node causes no second switch.
func (e *election) selectCandidate(members []member) offer {
	var best, incumbent offer
	for _, m := range members {
		if !m.isUp() {
			continue
		}
		if compareOffers(m.offer, best) < 0 {
			best = m.offer
		}
		if m.node == e.current {
			incumbent = m.offer
		}
	}
	// own has no vote yet, so only the others are counted. The 1 is the vote that this node would add.
	otherVotes := e.countVotes(e.current)
	hasMajority := otherVotes > 0 && 2*(otherVotes+1) > e.eligible
	if hasMajority && incumbent.rank() == best.rank() {
		return incumbent
	}
	return best
}

// decide returns the master to name, or 0. A majority of all eligible sentinels decides. Without one, the
// reachable sentinels switch if they are unanimous, and if witnesses confirm that any rivals are down.
// If their votes are split, the current master stays as long as it has a vote.
func (e *election) decide() (master kv.NodeID, needsWitnesses bool) {
	if e.own.Vote == 0 {
		return 0, false
	}
	for _, o := range append([]offer{e.own}, e.voters...) {
		if 2*e.countVotes(o.Vote) > e.eligible {
			return o.Vote, false
		}
	}
	isUnanimous := e.countVotes(e.own.Vote) == 1+len(e.voters)
	switch {
	case isUnanimous && (len(e.rivals) == 0 || slices.Equal(e.rivals, e.witnessed)):
		return e.own.Vote, false
	case isUnanimous:
		return e.current, e.current != e.own.Vote
	case e.countVotes(e.current) > 0:
		return e.current, false
	}
	// No reachable sentinel votes for the current master. If one already names its own choice as the master, follow
	// it, because it may have counted the votes of nodes that this one cannot reach.
	for _, o := range e.voters {
		if o.Master == o.Vote {
			return o.Master, false
		}
	}
	return e.current, false
}

// witnessMethod asks any member whether it reaches one of the given nodes.
const witnessMethod rpc.Method[witnessRequest, witnessResponse] = "sentinel_witness"

type witnessRequest struct {
	Nodes []kv.NodeID `json:"nodes"`
}

type witnessResponse struct {
	ReachesAny bool `json:"reaches_any"`
}

func serveWitnessRequests(c Cluster) {
	witnessMethod.Handle(c.RPC, func(_ kv.NodeID, req witnessRequest) (witnessResponse, error) {
		return witnessResponse{ReachesAny: slices.ContainsFunc(req.Nodes, c.IsReachable)}, nil
	})
}

// askWitnesses asks the other members about d.unconfirmed, the rivals for which decide needs witnesses. If at least
// half of the cluster's members reach none of them, it runs decide again, with those rivals as election.witnessed.
func (d *Directory) askWitnesses(ctx context.Context) {
	d.mu.Lock()
	rivals := d.unconfirmed
	d.mu.Unlock()
	if len(rivals) == 0 {
		return
	}
	others := d.cfg.listReachablePeers()
	agreements := peer.FanOut(ctx, others, callTimeout, func(ctx context.Context, id kv.NodeID) bool {
		response, err := witnessMethod.Call(ctx, d.cfg.RPC, id, witnessRequest{rivals})
		return err == nil && !response.ReachesAny
	})
	supporters := 1 + sliceutil.Count(agreements, func(agrees bool) bool { return agrees }) // With this node
	if 2*supporters < len(d.cfg.Members()) {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.updateView(rivals...)
}

// awaitAgreement returns the current view. If its master is down, it first waits briefly for a switch.
// A library that gets the address of a dead master can spend a long time on it.
func (d *Directory) awaitAgreement() view {
	v := d.refreshView()
	timeout := time.After(agreementTimeout)
	for v.master.hasLapsed {
		select {
		case <-v.changed:
			v = d.refreshView()
		case <-timeout:
			return v
		}
	}
	return v
}
