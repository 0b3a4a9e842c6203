package auth

import (
	"fmt"
	"net/netip"
	"slices"

	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// A node or gateway bypasses the users, so one without a peer key or certificate needs another reason to be admitted.
// A member has its ID, which stays valid when its address changes. A gateway has a new ID at each start, so it is
// admitted by its host (topology.UserTable.AdmittedHosts).

// AdmitPeer returns an error with the code errcode.PermissionDenied unless a node or gateway without credentials may
// send requests. A process without a topology has no data, and admits the nodes with which it creates a cluster.
func (a *Authenticator) AdmitPeer(id kv.NodeID, isGateway bool, host netip.Addr) error {
	top := a.cfg.Topology()
	isRemote := host.IsValid() && !host.IsLoopback()
	isRestricted := top != nil && !a.ServesAnonymousHosts()
	if !isRemote || !isRestricted {
		return nil
	}
	if !isGateway && wasMember(top, id) {
		return nil
	}
	host = host.WithZone("")
	if slices.ContainsFunc(a.admittedRanges(top), func(p netip.Prefix) bool { return p.Contains(host) }) {
		return nil
	}
	text := fmt.Sprintf("%v has no peer key or certificate, and is not an admitted host; "+
		"give all nodes and gateways a key (--peer-key), or run 'unkai user admit-hosts %[1]v'", host)
	if !a.requiresAuth(top) {
		text += ", or start all nodes with --trusted-network"
	}
	return errcode.New(errcode.PermissionDenied, text)
}

// wasMember includes the removed nodes, which learn of their removal from the others and then exit.
func wasMember(top *topology.Topology, id kv.NodeID) bool {
	_, isMember := top.Node(id)
	return isMember || slices.Contains(top.Removed, id)
}

// parsedHosts caches the admitted hosts of one topology.
type parsedHosts struct {
	top    *topology.Topology
	ranges []netip.Prefix
}

func (a *Authenticator) admittedRanges(top *topology.Topology) []netip.Prefix {
	if cached := a.admitted.Load(); cached != nil && cached.top == top {
		return cached.ranges
	}
	parsed := &parsedHosts{top: top}
	for _, text := range top.AdmittedHosts {
		if p, err := parseRange(text); err == nil { // NormalizeHost has checked each entry
			parsed.ranges = append(parsed.ranges, p)
		}
	}
	a.admitted.Store(parsed)
	return parsed.ranges
}

// NormalizeHost returns the form of an IP address or CIDR range that topology.UserTable.AdmittedHosts holds.
func NormalizeHost(text string) (string, error) {
	p, err := parseRange(text)
	switch {
	case err != nil:
		return "", fmt.Errorf("invalid host %q: must be an IP address, or a range such as 10.0.0.0/24", text)
	case p.IsSingleIP():
		return p.Addr().String(), nil
	}
	return p.Masked().String(), nil
}

func parseRange(text string) (netip.Prefix, error) {
	if ip, err := netip.ParseAddr(text); err == nil {
		ip = ip.Unmap()
		return ip.Prefix(ip.BitLen())
	}
	return netip.ParsePrefix(text)
}
