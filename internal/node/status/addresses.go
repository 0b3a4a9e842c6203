package status

import (
	"net/netip"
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

// listAddressWarnings returns LoopbackNames while this node has no peers. Peers on other hosts make it an
// impairment, and peers on this host show that it is intended.
// An impairment is something that a running node cannot do. SelfCheck.ListImpairments reports that case.
func (c *SelfCheck) listAddressWarnings() []string {
	if c.LoopbackNames == "" || c.countMembers() != (memberCounts{}) {
		return nil
	}
	return []string{c.LoopbackNames}
}
