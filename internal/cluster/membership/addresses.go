package membership

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/store/datadir"
)

// locator maps nodes to their addresses and host names. Heartbeats spread the announcements of its address book.
type locator struct {
	*env
	source *topologySource

	book      *datadir.AddressBook
	seedAddrs seedAddresses
}

// ConnectPeers dials the nodes in the address book. Call it once the network presents the right
// cluster ID.
func (l *locator) ConnectPeers() {
	for _, id := range l.KnownPeers() {
		l.network.SetAddr(id, l.PeerAddr(id))
	}
}

// Addresses returns the last announcement of each known node.
func (l *locator) Addresses() map[kv.NodeID]datadir.Address { return l.book.AllByID() }

// PeerAddr returns a node's last known address, or "".
func (l *locator) PeerAddr(id kv.NodeID) string { return l.book.PeerAddr(id) }

// MemberAddrs returns the addresses of the members, keyed by node ID.
func (l *locator) MemberAddrs() map[string]string {
	top := l.source.Topology()
	if top == nil {
		return nil
	}
	out := make(map[string]string, len(top.Nodes))
	for _, n := range top.Nodes {
		if addr := l.book.PeerAddr(n.ID); addr != "" {
			out[n.ID.String()] = addr
		}
	}
	return out
}

// AnnounceAddress persists a new announcement of this node's address for heartbeats to spread. The
// node must not hold stale data, because the new timestamp would make it look recent in a recovery.
func (l *locator) AnnounceAddress() error {
	return l.book.AnnounceSelf(l.cfg.Address(), l.cfg.Clock.System())
}

// mergeAddresses stores the addresses of a heartbeat. Another process may have announced a later address of this
// node, which this one then replaces.
func (l *locator) mergeAddresses(book map[string]datadir.Address) error {
	if err := l.book.Merge(book); err != nil {
		return err
	}
	if l.book.IsSuperseded() && !l.IsQuarantined() { // The end of the quarantine announces the address
		return l.AnnounceAddress()
	}
	return nil
}

// announceSelf announces this node's address and reports success. It logs a failure.
func (l *locator) announceSelf() bool {
	err := l.AnnounceAddress()
	if err != nil {
		l.cfg.Log.Warn("failed to persist this node's address; retrying", "err", err, "hint", diskHint)
	}
	return err == nil
}

// unreachableHostnames returns the host names of the unreachable members. Without a topology, every known
// node counts as a member.
func (l *locator) unreachableHostnames() (out []string) {
	top, known := l.source.Topology(), l.book.AllByID()
	for _, id := range l.KnownPeers() {
		name := known[id].HostPort
		if name == "" || l.network.IsAlive(id) || slices.Contains(out, name) {
			continue
		}
		if top == nil || slices.Contains(top.NodeIDs(), id) {
			out = append(out, name)
		}
	}
	return out
}

// addressesToSearch returns the addresses at which an unreachable member may be: the host names of
// such members and the --join addresses, except those of this node and of connected members.
func (l *locator) addressesToSearch() []string {
	return l.withoutLiveMembers(append(l.unreachableHostnames(), l.cfg.Join...))
}

// withoutLiveMembers removes the addresses of this node and of connected members, in place. It
// keeps those of connected nodes that this node's topology lacks: they get no regular heartbeats,
// and may be the only ones left that can report a newer topology.
func (l *locator) withoutLiveMembers(addresses []string) []string {
	top, taken := l.source.Topology(), map[string]bool{}
	for id, a := range l.book.AllByID() {
		isMember := true
		if top != nil {
			_, isMember = top.Node(id)
		}
		if id == l.cfg.Self.ID || (isMember && l.network.IsAlive(id)) {
			taken[a.Peer], taken[a.HostPort] = true, true
		}
	}
	return slices.DeleteFunc(addresses, func(addr string) bool { return taken[addr] })
}

// KnownPeers returns the other nodes in the address book, sorted by ID.
func (l *locator) KnownPeers() []kv.NodeID {
	ids := slices.Sorted(maps.Keys(l.book.AllByID()))
	return slices.DeleteFunc(ids, func(id kv.NodeID) bool { return id == l.cfg.Self.ID })
}

// WarnAddressReused logs advice if this newly joined node has the address of an unreachable member.
// That member has probably lost its disk and will not return.
func (l *locator) WarnAddressReused() {
	top, self := l.source.Topology(), l.cfg.Self.ID
	if n, ok := top.Node(self); !ok || n.State != topology.Recognised {
		return
	}
	addrs := l.book.AllByID()
	for _, n := range top.Nodes {
		isOtherAttached := n.ID != self && n.State == topology.Attached
		if isOtherAttached && addrs[n.ID].Peer == l.cfg.Address() && !l.network.IsAlive(n.ID) {
			l.cfg.Log.Warn("new empty node has the address of an existing member",
				"data", l.cfg.DataDir, "before", n.ID.String(),
				"command", fmt.Sprintf("unkai replace %v %v --disk-lost", n.ID, self),
				"hint", "if the old disk is lost, run 'unkai replace OLD NEW --disk-lost'; otherwise stop this node and start the old one with its data directory")
		}
	}
}

// pruneAddresses drops the addresses of nodes that have been non-members for nonMemberTTL, which
// would otherwise be dialed forever. It records in since when it first saw each one. A node that is
// about to join announces its address again. Once a non-member has no address, this node also drops the positions
// that it knows of it (old_copy.go).
func (l *locator) pruneAddresses(top *topology.View, since map[kv.NodeID]time.Time) {
	for _, id := range l.KnownPeers() {
		at, tracked := since[id]
		switch _, member := top.Node(id); {
		case member:
			delete(since, id)
		case !tracked:
			since[id] = time.Now()
		case time.Since(at) > nonMemberTTL:
			delete(since, id)
			l.book.Remove(id)
		}
	}
	known := l.book.AllByID()
	l.positions.Retain(func(id kv.NodeID) bool {
		_, isMember := top.Node(id)
		_, hasAddress := known[id]
		return isMember || hasAddress
	})
}

func (l *locator) removeNonMembers(book map[string]datadir.Address) {
	if top := l.source.Topology(); top != nil {
		maps.DeleteFunc(book, func(id string, _ datadir.Address) bool {
			return isNonMember(&top.View, l.cfg.Self.ID, id)
		})
	}
}

// isNonMember reports whether an address book key is invalid, or names another node that is not in
// top.
func isNonMember(top *topology.View, self kv.NodeID, idText string) bool {
	id, err := kv.ParseNodeID(idText)
	if err != nil || id == self {
		return err != nil
	}
	_, member := top.Node(id)
	return !member
}
