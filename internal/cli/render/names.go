package render

import (
	"cmp"
	"net/netip"
	"regexp"

	"unkai/internal/api"
	"unkai/internal/base/humanize"
)

// Names maps node IDs to the host names or peer addresses that output shows instead. A nil map shows
// IDs.
type Names map[string]string

// NewNames pairs ids with peers. It omits nodes whose address is missing or shared.
func NewNames(ids, peers []string) Names {
	n := Names{}
	holder := map[string]string{} // The first node with each address
	for i, id := range ids {
		if i >= len(peers) || peers[i] == "" {
			continue
		}
		if other, taken := holder[peers[i]]; taken && other != id {
			delete(n, other)
			continue
		}
		holder[peers[i]] = id
		n[id] = humanize.Printable(peers[i])
	}
	return n
}

// newHostNames is like NewNames, but prefers the host names in byID to the peer addresses.
func newHostNames(ids, peers []string, byID map[string]string) Names {
	addrs := make([]string, len(ids))
	copy(addrs, peers)
	for i, id := range ids {
		addrs[i] = cmp.Or(byID[id], addrs[i])
	}
	return NewNames(ids, addrs)
}

// NamesOf returns the names of the nodes in a list.
func NamesOf(all []api.Node) Names {
	var ids, peers []string
	for i := range all {
		ids, peers = append(ids, all[i].ID), append(peers, all[i].Address())
	}
	return NewNames(ids, peers)
}

// Lookup returns a node's name, or id if it has none.
func (n Names) Lookup(id string) string {
	return cmp.Or(n[id], id)
}

// LookupAll applies Lookup to each ID.
func (n Names) LookupAll(ids []string) []string {
	out := make([]string, len(ids))
	for i, id := range ids {
		out[i] = n.Lookup(id)
	}
	return out
}

// CompareNames orders addresses numerically, so 10.0.0.9 precedes 10.0.0.10. Other names follow.
func CompareNames(a, b string) int {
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

// nodeIDPattern matches a node ID and an optional address in parentheses after it.
var nodeIDPattern = regexp.MustCompile(`\b([0-9a-f]{16})\b( \([^ ()]+:[0-9]+\))?`)

// ReplaceIDs replaces the node IDs in text with names.
func (n Names) ReplaceIDs(text string) string {
	return nodeIDPattern.ReplaceAllStringFunc(text, func(found string) string {
		const idLen = 16
		return cmp.Or(n[found[:idLen]], found)
	})
}
