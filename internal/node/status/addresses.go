package status

import (
	"context"
	"net"
	"net/netip"
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/health/finding"
)

// memberCounts counts the other members by their peer addresses. The counts show whether a listen address
// whose host name resolves to a loopback address (SelfCheck.LoopbackNames) is a mistake.
type memberCounts struct{ onLoopback, onOtherHosts int }

func (c *SelfCheck) countMembers() (counts memberCounts) {
	for id, address := range c.Members.MemberAddrs() {
		parsed, err := netip.ParseAddrPort(address)
		switch {
		case id == c.Self.String():
		case err == nil && parsed.Addr().IsLoopback():
			counts.onLoopback++
		default:
			counts.onOtherHosts++
		}
	}
	return counts
}

// listAddressWarnings reports LoopbackNames while this node has no peers. Peers on other hosts make it an
// impairment, and peers on this host show that it is intended.
func (c *SelfCheck) listAddressWarnings(isReady bool) []api.Finding {
	if c.LoopbackNames == "" || (isReady && c.countMembers() != (memberCounts{})) {
		return nil
	}
	f := finding.LoopbackAddress.New("%s", c.LoopbackNames)
	f.Severity = api.SeverityWarning
	return []api.Finding{f}
}

// listHosts returns the host in this node's peer address, and those in the other members' addresses.
func (c *SelfCheck) listHosts() (own string, others []string) {
	own, _, _ = net.SplitHostPort(c.Address()) // An invalid address has no host
	for id, address := range c.Members.MemberAddrs() {
		if host, _, err := net.SplitHostPort(address); err == nil && id != c.Self.String() {
			others = append(others, host)
		}
	}
	slices.Sort(others)
	return own, others
}

// findAddressOwner returns the other node to which this node's peer address leads, or 0. It dials only if
// another member announces the same address, because a node behind NAT may be unable to reach itself.
func (c *SelfCheck) findAddressOwner(ctx context.Context) kv.NodeID {
	own := c.Address()
	for id, address := range c.Members.MemberAddrs() {
		if address == own && id != c.Self.String() {
			return c.Port.FindOtherNode(ctx, own)
		}
	}
	return 0
}
