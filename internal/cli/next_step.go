package cli

import (
	"cmp"
	"context"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/peer"
)

// The time that a command waits for a connection to a node that the cluster cannot reach.
const (
	lostNodeTimeout = 3 * time.Second
	downNodeTimeout = 500 * time.Millisecond
)

// findRunningNode returns an address at which this machine reaches one of the nodes, or "". A listener
// that does not reveal its ID counts as that node.
func findRunningNode(ctx context.Context, nodes []api.RecoveryNode, timeout time.Duration) string {
	idsAt := map[string][]string{}
	var addresses []string
	for _, n := range nodes {
		for _, addr := range n.Unchecked {
			addresses = append(addresses, addr)
			idsAt[addr] = append(idsAt[addr], n.Node)
		}
	}
	return cmp.Or(peer.FanOut(ctx, addresses, timeout, func(ctx context.Context, addr string) string {
		if id, isListening := peer.IdentifyListener(ctx, addr); isListening && (id == 0 || slices.Contains(idsAt[addr], id.String())) {
			return addr
		}
		return ""
	})...)
}

// checkNextStep returns a step, corrected by what this machine can see. Its command addresses the same node.
func checkNextStep(ctx context.Context, opts *clientOptions, step *api.NextStep) *api.NextStep {
	if step == nil {
		return nil
	}
	if addr := findRunningNode(ctx, step.GivesUp, downNodeTimeout); addr != "" {
		return &api.NextStep{Text: "the node at " + addr + " accepts connections from this machine, so it is not lost; " +
			"check whether it is stalled, and check the network, peer key and certificates of both nodes"}
	}
	if step.Command != "" && opts.sources["http"] == "--http" {
		step.Command += " --http " + opts.client.Address
	}
	return step
}
