package jobs

import (
	"fmt"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/topology"
)

// find is the node that an operator means: by its id, a unique beginning of it,
// or its address for other nodes. If no member is meant, it may be one that was removed.
func (o *Operator) find(top *topology.Topology, name string) (unkai.NodeID, error) {
	var found, there []unkai.NodeID
	for _, m := range top.Nodes {
		switch id := m.ID.String(); {
		case name == "":
		case id == name:
			return m.ID, nil
		case o.cfg.Nodes.PeerAddr(m.ID) == name:
			there = append(there, m.ID)
		case strings.HasPrefix(id, name):
			found = append(found, m.ID)
		}
	}
	switch {
	case len(there) == 1:
		return there[0], nil
	case len(there) > 1: // one may have come in the place of another
		return 0, fmt.Errorf("%w: %d nodes were last seen at %s; specify one of these IDs: %s", api.ErrBadRequest, len(there), name, strings.Join(ids(there), ", "))
	case len(found) == 1:
		return found[0], nil
	case len(found) > 1:
		return 0, fmt.Errorf("%w: %d node IDs start with %q", api.ErrBadRequest, len(found), name)
	}
	for _, id := range slices.Backward(top.Removed) {
		if name != "" && (strings.HasPrefix(id.String(), name) || o.cfg.Nodes.PeerAddr(id) == name) {
			return id, nil
		}
	}
	return 0, fmt.Errorf("%w: no node has the ID or peer address %q; see 'unkai nodes'", api.ErrBadRequest, name)
}
