package jobs

import (
	"fmt"
	"net"
	"slices"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
)

// An operator names a node by its ID, a prefix of the ID, its peer address or its host name. Several nodes can have
// one address, because a machine that has lost its disk joins again with a new ID.

// resolveNodes returns the nodes that a job request names.
func (o *Operator) resolveNodes(top *topology.Topology, req api.JobRequest) (out []kv.NodeID, err error) {
	for i, name := range req.Nodes {
		found := o.findMembers(&top.View, name)
		if len(found) > 1 && o.isOneAddress(found, name) {
			found = selectForJob(top, found, &req, i)
		}
		id, err := o.requireOneNode(&top.View, name, found)
		if err != nil {
			return nil, err
		}
		out = append(out, id)
	}
	return out, nil
}

// ResolveNode returns the current or former member that name denotes. If several members were seen at
// that address, it returns the one that is unreachable, because the name comes from 'unkai recover --lost'.
func (o *Operator) ResolveNode(top *topology.Topology, name string) (kv.NodeID, error) {
	found := o.findMembers(&top.View, name)
	if len(found) > 1 && o.isOneAddress(found, name) {
		found = selectOne(found, func(id kv.NodeID) bool { return !o.cfg.Nodes.IsReachable(id) })
	}
	return o.requireOneNode(&top.View, name, found)
}

// isOneAddress reports whether name denotes the same address for all nodes in found. A short name can
// also match nodes in different domains or on different ports, and then only the operator can choose.
func (o *Operator) isOneAddress(found []kv.NodeID, name string) bool {
	nodes := o.cfg.Nodes
	// Look for a node that differs from found[0], in its address if name is an IP address, and otherwise in its host
	// name. An address that equals name needs no comparison.
	return !slices.ContainsFunc(found, func(id kv.NodeID) bool {
		if !o.hasAddress(id, name) {
			return true
		}
		addr := nodes.PeerAddr(id)
		if hasIP(addr, name) {
			return addr != nodes.PeerAddr(found[0])
		}
		return addr != name && !strings.EqualFold(nodes.HostName(id), nodes.HostName(found[0]))
	})
}

// hasIP reports whether name is the IP address of addr without a port.
func hasIP(addr, name string) bool {
	ip, _, err := net.SplitHostPort(addr)
	return err == nil && ip == strings.Trim(name, "[]")
}

// selectForJob chooses the node for req.Nodes[i] among nodes that share an address.
func selectForJob(top *topology.Topology, found []kv.NodeID, req *api.JobRequest, i int) []kv.NodeID {
	isDetach := req.Kind == string(topology.KindDetach)
	if req.Kind == string(topology.KindReplace) {
		// req.Nodes is the old node, then the new one.
		found = selectForReplace(&top.View, found, i == 1 /* wantEmpty */)
	}
	// A retired node often has the address of its replacement. A plain detach could mean either, so the name stays
	// ambiguous.
	if isDetach && !req.DiskLost {
		return found
	}
	// A detach with DiskLost means the retired node. Other jobs mean the node that is not retired.
	retired := top.RetiredNodes()
	return selectOne(found, func(id kv.NodeID) bool { return slices.Contains(retired, id) == isDetach })
}

// selectForReplace chooses between the old and the new node of a machine that has lost its disk.
// Both have the same address, but only the new one is empty (topology.Recognised).
func selectForReplace(top *topology.View, found []kv.NodeID, wantEmpty bool) []kv.NodeID {
	return selectOne(found, func(id kv.NodeID) bool {
		m, _ := top.Node(id)
		return m.State != topology.Leaving && (m.State == topology.Recognised) == wantEmpty
	})
}

// selectOne returns the only node in found that matches, or else found.
func selectOne(found []kv.NodeID, matches func(kv.NodeID) bool) []kv.NodeID {
	selected := slices.DeleteFunc(slices.Clone(found), func(id kv.NodeID) bool { return !matches(id) })
	if len(selected) == 1 {
		return selected
	}
	return found
}

// findMembers returns the members that name denotes. A full ID takes precedence over an address or
// host name, and those over an ID prefix: "db2" is also a hexadecimal number.
func (o *Operator) findMembers(top *topology.View, name string) []kv.NodeID {
	var byPrefix, byAddr []kv.NodeID
	for _, m := range top.Nodes {
		switch id := m.ID.String(); {
		case name == "":
		case id == name:
			return []kv.NodeID{m.ID}
		case o.hasAddress(m.ID, name):
			byAddr = append(byAddr, m.ID)
		case isIDPrefix(m.ID, name):
			byPrefix = append(byPrefix, m.ID)
		}
	}
	// The address of a removed node also takes precedence over an ID prefix. requireOneNode then finds that node.
	hadAddress := func(id kv.NodeID) bool { return o.hasAddress(id, name) }
	if len(byAddr) > 0 || slices.ContainsFunc(top.Removed, hadAddress) {
		return byAddr
	}
	return byPrefix
}

// minIDPrefixLen keeps a short name that denotes no node, such as "3" or "db5", from matching an ID by chance.
const minIDPrefixLen = 4

func isIDPrefix(id kv.NodeID, name string) bool {
	return len(name) >= minIDPrefixLen && strings.HasPrefix(id.String(), name)
}

// hasAddress reports whether name is a node's peer address or host name. The port, and the domain of
// a host name, are optional.
func (o *Operator) hasAddress(id kv.NodeID, name string) bool {
	if name == "" {
		return false
	}
	addr := o.cfg.Nodes.PeerAddr(id)
	// Nodes do not advertise localhost.
	if addr == name || addr == strings.Replace(name, "localhost:", "127.0.0.1:", 1) {
		return true
	}
	if hasIP(addr, name) {
		return true
	}
	host, port, err := net.SplitHostPort(o.cfg.Nodes.HostName(id))
	if err != nil {
		return false
	}
	label, _, _ := strings.Cut(host, ".")
	name = strings.TrimSuffix(name, ":"+port)
	return strings.EqualFold(name, host) || strings.EqualFold(name, label)
}

// requireOneNode returns the only node in found. If there is none, it searches the removed nodes.
func (o *Operator) requireOneNode(top *topology.View, name string, found []kv.NodeID) (kv.NodeID, error) {
	switch {
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1 && o.hasAddress(found[0], name): // a new node may have taken the address of a lost one
		return 0, fmt.Errorf("%w: %d nodes were last seen at %s; specify one of these IDs: %s",
			api.ErrBadRequest, len(found), name, strings.Join(api.FormatNodeIDs(found), ", "))
	case len(found) > 1:
		return 0, fmt.Errorf("%w: %d node IDs start with %q", api.ErrBadRequest, len(found), name)
	}
	for _, id := range slices.Backward(top.Removed) {
		if isIDPrefix(id, name) || o.hasAddress(id, name) {
			return id, nil
		}
	}
	return 0, fmt.Errorf("%w: no node has the ID or peer address %q; see 'unkai nodes'", api.ErrBadRequest, name)
}
