package jobs

import (
	"fmt"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// resolveNode returns the member with the given ID, unique ID prefix or peer address. If no member
// matches, it searches the removed nodes.
func (o *Operator) resolveNode(top *topology.Topology, name string) (unkai.NodeID, error) {
	var byPrefix, byAddr []unkai.NodeID
	for _, m := range top.Nodes {
		switch id := m.ID.String(); {
		case name == "":
		case id == name:
			return m.ID, nil
		case o.cfg.Nodes.PeerAddr(m.ID) == name:
			byAddr = append(byAddr, m.ID)
		case strings.HasPrefix(id, name):
			byPrefix = append(byPrefix, m.ID)
		}
	}
	switch {
	case len(byAddr) == 1:
		return byAddr[0], nil
	case len(byAddr) > 1: // a new node may have taken the address of a lost one
		return 0, fmt.Errorf("%w: %d nodes were last seen at %s; specify one of these IDs: %s", api.ErrBadRequest, len(byAddr), name, strings.Join(api.FormatNodeIDs(byAddr), ", "))
	case len(byPrefix) == 1:
		return byPrefix[0], nil
	case len(byPrefix) > 1:
		return 0, fmt.Errorf("%w: %d node IDs start with %q", api.ErrBadRequest, len(byPrefix), name)
	}
	for _, id := range slices.Backward(top.Removed) {
		if name != "" && (strings.HasPrefix(id.String(), name) || o.cfg.Nodes.PeerAddr(id) == name) {
			return id, nil
		}
	}
	return 0, fmt.Errorf("%w: no node has the ID or peer address %q; see 'unkai nodes'", api.ErrBadRequest, name)
}
