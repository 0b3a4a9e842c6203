package command

import (
	"cmp"
	"context"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/peer"
)

// The next step is the cluster's advice to the operator after a failure. It may give up nodes that the
// cluster cannot reach. This machine may have a different view of the network, so the commands first check
// that those nodes do not respond here either.

// downNodeTimeout is how long a command waits for a connection to a node before it prints the next step. It is
// short, because it delays the output and affects only advice.
const downNodeTimeout = 500 * time.Millisecond

// FindRunningNode returns an address at which this machine reaches one of the nodes, or "". A listener
// that does not reveal its ID counts as that node.
// It tries each node's Unchecked addresses, which the advising node could not reach.
func FindRunningNode(ctx context.Context, nodes []api.RecoveryNode, timeout time.Duration) string {
	idsAt := map[string][]string{}
	var addresses []string
	for _, n := range nodes {
		for _, addr := range n.Unchecked {
			addresses = append(addresses, addr)
			idsAt[addr] = append(idsAt[addr], n.Node)
		}
	}
	running := peer.FanOut(ctx, addresses, timeout, func(ctx context.Context, addr string) string {
		id, isListening := peer.IdentifyListener(ctx, addr)
		if isListening && (id == 0 || slices.Contains(idsAt[addr], id.String())) {
			return addr
		}
		return ""
	})
	return cmp.Or(running...)
}

// CheckNextStep returns step, which may be nil. If step would give up a node that this machine can reach, it returns
// other advice instead. If the operator has passed --http, the step's command gets that flag too.
func CheckNextStep(ctx context.Context, opts *Options, step *api.NextStep) *api.NextStep {
	if step == nil {
		return nil
	}
	if addr := FindRunningNode(ctx, step.GivesUp, downNodeTimeout); addr != "" {
		return &api.NextStep{
			Text: "the node at " + addr + " accepts connections from this machine, so it is not lost; " +
				"check whether it is stalled, and check the network, peer key and certificates of both nodes",
		}
	}
	if step.Command != "" && opts.Sources["http"] == "--http" {
		step.Command += " --http " + opts.Client.Address
	}
	return step
}
