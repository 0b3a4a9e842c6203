package cli

import (
	"cmp"
	"context"
	"net/netip"
	"regexp"

	"unkai/internal/api"
)

// names calls nodes, by their ids, as people do: by address.
type names map[string]string

// newNames leaves out nodes without an address, and those that share one: they go by their ids.
func newNames(ids, peers []string) names {
	n, holder := names{}, map[string]string{}
	for i, id := range ids {
		if i >= len(peers) || peers[i] == "" {
			continue
		}
		if other, taken := holder[peers[i]]; taken && other != id {
			delete(n, other)
			continue
		}
		holder[peers[i]], n[id] = id, printable(peers[i])
	}
	return n
}

func namesOf(all []api.Node) names {
	var ids, peers []string
	for i := range all {
		ids, peers = append(ids, all[i].ID), append(peers, all[i].Peer)
	}
	return newNames(ids, peers)
}

// names asks a node how all are called. Without an answer they go by their ids.
func (o *outside) names(ctx context.Context, address string) names {
	var all api.NodeList
	if _, err := o.within(ctx, address, "/v1/nodes", &all); err != nil {
		return nil
	}
	return namesOf(all.Nodes)
}

func (n names) of(id string) string {
	if name := n[id]; name != "" {
		return name
	}
	return id
}

func (n names) all(ids []string) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i] = n.of(id)
	}
	return out
}

// byName orders nodes: 10.0.0.9 stands before 10.0.0.10.
func byName(a, b string) int {
	x, errX := netip.ParseAddrPort(a)
	y, errY := netip.ParseAddrPort(b)
	switch {
	case errX == nil && errY == nil:
		return x.Compare(y)
	case errX == nil:
		return -1
	case errY == nil:
		return 1
	}
	return cmp.Compare(a, b)
}

// nodeID is one in a text, with the address that may follow it.
var nodeID = regexp.MustCompile(`\b([0-9a-f]{16})\b( \([^ ()]+:[0-9]+\))?`)

// in puts the names of nodes into a text in place of their ids.
func (n names) in(text string) string {
	return nodeID.ReplaceAllStringFunc(text, func(found string) string {
		if name := n[found[:16]]; name != "" {
			return name
		}
		return found
	})
}
