package netclient

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"strconv"

	"unkai/internal/core/ring"
	"unkai/internal/core/routes"
)

// view is an immutable set of nodes, and the routes to them.
//
// Any node accepts a request for any key, so a correct route only saves a hop.
type view struct {
	// nodes starts with the numSeeds configured addresses. The discovered nodes follow.
	nodes    []*node
	numSeeds int
	space    ring.Space
	table    *routes.Table // nil without routing
	members  []*node       // Parallel to table.Nodes; nil if the member has no usable address
}

// pickNode returns the node for a key and its hash: the key's coordinator, or else any node that is
// up. It avoids the nodes in tried for as long as there are others.
func (v *view) pickNode(key []byte, hash uint64, tried []*node) *node {
	var ns routes.Namespace
	if v.table != nil {
		ns = v.table.Namespace(key)
	}
	return v.pickInNamespace(ns, hash, tried)
}

// pickInNamespace implements pickNode. In a local namespace, each zone has its own coordinator for a key. The client
// does not know its zone, so it prefers the configured addresses, which it assumes to be in that zone.
func (v *view) pickInNamespace(ns routes.Namespace, hash uint64, tried []*node) *node {
	if v.table != nil {
		i := v.table.PickCoordinator(v.space.Bucket(hash), ns.Home, func(i int) bool {
			n := v.members[i]
			if n == nil || !v.table.Nodes[i].Live || slices.Contains(tried, n) || !n.isUp() {
				return false
			}
			return !ns.Local || slices.Contains(v.nodes[:v.numSeeds], n)
		})
		if i >= 0 {
			return v.members[i]
		}
	}
	// Any node forwards requests. Relax the requirements step by step, and prefer the seeds in each step.
	// The hash selects the first node to try, so that keys spread over the nodes and each keeps its node.
	for _, accept := range []func(*node) bool{
		func(n *node) bool { return !slices.Contains(tried, n) && n.isUp() },
		func(n *node) bool { return !slices.Contains(tried, n) && !n.isDiscovered },
		(*node).isUp,
	} {
		for _, nodes := range [][]*node{v.nodes[:v.numSeeds], v.nodes[v.numSeeds:]} {
			for i := range nodes {
				if n := nodes[(int(hash>>40)+i)%len(nodes)]; accept(n) {
					return n
				}
			}
		}
	}
	return v.nodes[len(tried)%v.numSeeds]
}

// pickAnyNode returns a node for a request that has no key.
func (v *view) pickAnyNode(tried []*node) *node {
	return v.pickInNamespace(routes.Namespace{}, rand.Uint64(), tried)
}

// refreshRoutes fetches the routing table from source, and adopts it if it has changed. Only one
// call may run at a time.
//
// A table's Version is a digest of its contents, with which the server detects an unchanged table. Its
// Epoch is that of the topology, and shows whether the source is behind.
func (c *Client) refreshRoutes(ctx context.Context, source *node) error {
	old, version := c.view.Load(), uint64(0)
	if old.table != nil {
		version = old.table.Version
	}
	var table *routes.Table
	// The control pool has its own connection. "routes" is one of Unkai's extensions of the memcached protocol.
	err := source.runCommand(ctx, controlPool, &request{
		command: fmt.Sprintf("routes %d\r\n", version), isExtension: true,
		readReply: func(r *replyReader) (err error) {
			table, err = r.readRoutes()
			return err
		},
	})
	if err != nil {
		return err
	}
	if table != nil && (old.table == nil || table.Epoch >= old.table.Epoch) {
		c.view.Store(c.buildView(old, table, source))
	}
	return nil
}

// FetchRoutes returns the routing table of the node at addr, or nil for a gateway.
func FetchRoutes(ctx context.Context, cfg *Config, addr string) (*routes.Table, error) {
	c := NewPinned(*cfg, addr)
	defer func() { _ = c.Close() }() // The client has only read
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	err := c.refreshRoutes(ctx, c.view.Load().nodes[0])
	return c.view.Load().table, err
}

// readRoutes reads the reply "VA LENGTH" and the table that follows it. It returns nil if the table is
// unchanged ("HD"), or if the server is a gateway ("EN").
func (r *replyReader) readRoutes() (*routes.Table, error) {
	line, err := r.readLine()
	if err != nil || string(line) == "HD" || string(line) == "EN" {
		return nil, err
	}
	var p numberParser
	code, rest := cutToken(line)
	size := p.parseUint(rest, 31) // At most 31 bits
	if string(code) != "VA" || p.failed {
		return nil, unexpectedReplyError(line)
	}
	block, err := r.readBlock(size)
	if err != nil {
		return nil, err
	}
	table := new(routes.Table)
	if err = json.Unmarshal(block, table); err == nil {
		err = table.Validate()
	}
	if err != nil {
		return nil, fmt.Errorf("invalid routing table: %w", err)
	}
	return table, nil
}

// buildView returns the view for a new table. It keeps the nodes that remain and retires the others.
func (c *Client) buildView(old *view, table *routes.Table, source *node) *view {
	v := &view{
		nodes: slices.Clone(old.nodes[:old.numSeeds]), numSeeds: old.numSeeds,
		space: ring.NewSpace(table.Seed, len(table.Buckets)), table: table, members: make([]*node, len(table.Nodes)),
	}
	sourceHost, _, _ := net.SplitHostPort(source.addr) // Empty for a Unix socket
	for i, member := range table.Nodes {
		host := cmp.Or(member.Host, member.IP, sourceHost)
		// A remote node's loopback address would lead to a server on this machine.
		isRemoteLoopback := IsLoopbackHost(host) && !IsLoopbackHost(sourceHost)
		if member.Port == 0 || host == "" || isRemoteLoopback {
			continue
		}
		addr := net.JoinHostPort(host, strconv.Itoa(member.Port))
		j := slices.IndexFunc(old.nodes, func(n *node) bool { return n.addr == addr })
		if j >= 0 {
			v.members[i] = old.nodes[j]
		} else {
			v.members[i] = c.newNode(addr, true) // A discovered node
		}
		if !slices.Contains(v.nodes, v.members[i]) {
			v.nodes = append(v.nodes, v.members[i])
		}
	}
	for _, n := range old.nodes {
		if !slices.Contains(v.nodes, n) {
			c.startGoroutine(n.retire)
		}
	}
	return v
}

// IsLoopbackHost reports whether a host name or IP address always means this machine.
func IsLoopbackHost(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || (err == nil && ip.IsLoopback())
}
