package status

import (
	"context"
	"fmt"
	"hash/fnv"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"unkai/internal/cluster/controller"
	"unkai/internal/core/kv"
	"unkai/internal/core/routes"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

const (
	// routesMaxAge is how long clients share one routing table. Many clients can request it together, and each
	// table lists all buckets.
	routesMaxAge = 100 * time.Millisecond
	// listenTimeout is how long a routing table waits for another node's memcached address.
	// Requests for a new table wait for that, so a hanging node must not delay them for long.
	listenTimeout = 500 * time.Millisecond
	// discoveryOrigin is the Unix time of 2026-01-01. Counting from it keeps the version of "config
	// get cluster" within the 32 bits that some clients parse.
	discoveryOrigin = 1_767_225_600
)

// routesCache holds the latest routing table and the addresses that it was built from.
type routesCache struct {
	table atomic.Pointer[routes.Table]

	mu      sync.Mutex // Guards the following fields, and is held while a table is built
	builtAt time.Time
	listens map[kv.NodeID]listenAddress
}

// listenAddress is the address of one port of one process. It cannot change while the process runs.
type listenAddress struct {
	addr   string
	bootID uint64
}

// Routes returns the routing table for clients. The caller must not modify it. The table lists the nodes'
// memcached addresses and the replicas of each bucket. With it, a client sends each request directly to a
// replica. The node list also serves the auto-discovery command "config get cluster".
func (s *Reporter) Routes() *routes.Table {
	cache := &s.routes
	// While another caller builds a table, the previous one is good enough.
	if !cache.mu.TryLock() {
		if table := cache.table.Load(); table != nil {
			return table
		}
		cache.mu.Lock()
	}
	defer cache.mu.Unlock()
	old, top := cache.table.Load(), s.Members.Topology()
	if old != nil && old.Epoch == uint32(top.Epoch) && time.Since(cache.builtAt) < routesMaxAge {
		return old
	}
	table := &routes.Table{Epoch: uint32(top.Epoch), Seed: top.ClusterID, Nodes: s.describeNodes(top)}
	if old != nil && old.Epoch == table.Epoch {
		table.Buckets, table.Namespaces = old.Buckets, old.Namespaces
	} else {
		table.Buckets, table.Namespaces = listReplicas(&top.View), listNamespaces(&top.View)
	}
	digest := fnv.New64a()
	_, _ = fmt.Fprint(digest, table.Epoch, table.Seed, table.Nodes) // A hash never fails to write
	table.Version = digest.Sum64() | 1                              // Clients send 0 if they have no table
	// Clients ignore a version below the last one that they saw, from whichever node. The epoch does
	// not cover addresses or failures, so the version is the time at which the change was noticed.
	table.DiscoveryVersion = max(s.Clock.Now()/1000-discoveryOrigin, 1)
	if old != nil && slices.Equal(old.Nodes, table.Nodes) {
		table.DiscoveryVersion = old.DiscoveryVersion
	} else if old != nil {
		table.DiscoveryVersion = max(table.DiscoveryVersion, old.DiscoveryVersion+1)
	}
	cache.builtAt = time.Now()
	cache.table.Store(table)
	return table
}

// listReplicas returns the replicas of each bucket, as indexes into the sorted node IDs.
func listReplicas(top *topology.View) [][]int {
	ids, buckets := top.NodeIDs(), make([][]int, top.Buckets)
	for b := range buckets {
		buckets[b] = []int{}
		for _, id := range top.Route(kv.Bucket(b)).CurrentReplicas() {
			if i, found := slices.BinarySearch(ids, id); found {
				buckets[b] = append(buckets[b], i)
			}
		}
	}
	return buckets
}

// listNamespaces returns the namespaces whose keys are routed differently than they would be without the namespace.
func listNamespaces(top *topology.View) []routes.Namespace {
	var table routes.Table
	for i := range top.Namespaces {
		ns := &top.Namespaces[i]
		parent := table.Namespace(ns.Prefix)
		own := routes.Namespace{
			Prefix:   string(ns.Prefix),
			Home:     top.HomeZone(ns),
			Local:    ns.Local,
			HashTags: ns.HashTags,
		}
		hasOwnRecords := own.HashTags || parent.HashTags // The names of groups contain the namespace's prefix
		if parent.Home != own.Home || parent.Local != own.Local || hasOwnRecords {
			table.Namespaces = append(table.Namespaces, own)
		}
	}
	return table.Namespaces
}

// describeNodes returns the members' client addresses. It sends a request only to processes that it has not seen
// before. s.routes.mu must be held. A slow node counts as down if [nodestate.View.CanSkip] holds.
func (s *Reporter) describeNodes(top *topology.Topology) (nodes []routes.Node) {
	isServing, bootID := s.Members.ServingFunc(top), s.Members.Network().BootID
	listens := map[kv.NodeID]listenAddress{}
	var unknown []kv.NodeID
	for _, id := range top.NodeIDs() {
		listens[id] = s.routes.listens[id]
		if id == s.Self {
			listens[id] = listenAddress{addr: s.Addresses.Listen}
		} else if isServing(id) && !s.Health.Peers().CanSkip(id) && listens[id].bootID != bootID(id) {
			unknown = append(unknown, id)
		}
	}
	fetchListenAddress := func(ctx context.Context, id kv.NodeID) listenAddress {
		process := bootID(id)
		r, err := controller.ReportMethod.Call(ctx, s.RPC, id, controller.NodeReport{})
		if err != nil {
			return listenAddress{} // The next table tries again
		}
		return listenAddress{r.Listen, process}
	}
	for i, fetched := range peer.FanOut(context.Background(), unknown, listenTimeout, fetchListenAddress) {
		listens[unknown[i]] = fetched
	}
	s.routes.listens = listens
	for _, id := range top.NodeIDs() {
		peerAddr := s.Members.PeerAddr(id)
		if id == s.Self {
			peerAddr = s.Address()
		}
		n := resolveClientAddress(listens[id].addr, peerAddr, s.Members.HostName(id))
		n.Live = n.Port != 0 && isServing(id) && !s.Health.Peers().CanSkip(id)
		n.Zone = top.ZoneOf(id)
		nodes = append(nodes, n)
	}
	return nodes
}

// resolveClientAddress returns the address at which clients reach a node that listens on listen.
// peerAddr and name are the address and the optional host name of its peer port.
// A result with a port, but without Host and IP, means the machine of the node that sent the table.
func resolveClientAddress(listen, peerAddr, name string) routes.Node {
	at, err := netip.ParseAddrPort(listen)
	if err != nil { // The port is off, or unknown
		return routes.Node{}
	}
	n := routes.Node{Port: int(at.Port())}
	ip := at.Addr().Unmap()
	peerHost, _, _ := net.SplitHostPort(peerAddr) // Empty if unknown
	peerIP, err := netip.ParseAddr(peerHost)
	hasPeerIP := err == nil
	n.Host, _, _ = net.SplitHostPort(name)
	if n.Host == "" && !hasPeerIP {
		n.Host = peerHost
	}
	switch {
	case !ip.IsUnspecified():
		n.IP = ip.String()
		if ip != peerIP { // The name belongs to another interface
			n.Host = ""
		}
	case peerIP.IsLoopback(), peerIP.IsUnspecified(): // The whole cluster runs on this machine
		n.Host = ""
	case hasPeerIP:
		n.IP = peerIP.String()
	case n.Host == "":
		return routes.Node{}
	}
	return n
}
