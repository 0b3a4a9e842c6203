package memcache

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"unkai/internal/core/routes"
)

// These commands let clients find the nodes of the cluster. "routes" is Unkai's own, and returns the replicas of
// each bucket. "config get cluster" lists only the nodes. Each parser returns a deferred command.

// parseRoutes parses "routes [VERSION]", with which a client fetches the routing table unless it
// already has that version.
func (c *conn) parseRoutes(rest []byte) func() {
	f, n := splitFields(rest)
	version, ok := parseUint(f[0])
	switch {
	case n > 1 || (n == 1 && !ok):
		c.addLineReply(badFormat)
	case c.s.cfg.Routes == nil: // A gateway has no table
		c.addLineReply("EN")
	default:
		return func() { c.handleRoutes(version) }
	}
	return nil
}

// handleRoutes replies in the style of the meta commands: HD if the client's table is current, and otherwise
// VA with the table as JSON.
func (c *conn) handleRoutes(knownVersion uint64) {
	table := c.s.cfg.Routes()
	if table.Version == knownVersion {
		c.appendLine("HD")
		return
	}
	block, err := json.Marshal(table)
	if err != nil {
		c.appendLine("SERVER_ERROR " + oneLine(err.Error()))
		return
	}
	c.appendLine(fmt.Sprintf("VA %d", len(block)))
	c.appendDataBlock(block)
	c.Flush() // Pipelined requests must not accumulate tables
}

// parseConfig parses "config get cluster", the auto-discovery command of Amazon ElastiCache.
func (c *conn) parseConfig(rest []byte) func() {
	if f, n := splitFields(rest); n != 2 || string(f[0]) != "get" || string(f[1]) != "cluster" {
		c.addLineReply("ERROR")
		return nil
	}
	return c.handleClusterConfig
}

func (c *conn) handleClusterConfig() {
	body, err := c.formatClusterConfig()
	if err != nil {
		c.appendLine("SERVER_ERROR " + err.Error())
		return
	}
	c.appendLine(fmt.Sprintf("CONFIG cluster 0 %d\r\n%s\r\nEND", len(body), body))
	c.Flush()
}

// handleBinaryConfig replies like a binary get of an item whose flags are 0.
func (c *conn) handleBinaryConfig(req *request, name string) {
	const flags = "\x00\x00\x00\x00"
	body, err := c.formatClusterConfig()
	switch {
	case name != "cluster":
		c.appendTextPacket(req, keyNotFound, "")
	case err != nil:
		c.appendTextPacket(req, internalError, err.Error())
	default:
		c.appendPacketHeader(req, success, len(flags), 0, len(flags)+len(body), 0)
		c.Out = append(c.Out, flags+body...)
	}
	c.Flush()
}

// formatClusterConfig lists the live nodes. A gateway lists only itself, so that its clients do not
// bypass it.
func (c *conn) formatClusterConfig() (string, error) {
	local, err := netip.ParseAddrPort(c.NetConn().LocalAddr().String())
	if err != nil {
		return "", errors.New("auto-discovery requires a TCP connection")
	}
	table := &routes.Table{DiscoveryVersion: 1, Nodes: []routes.Node{{Port: int(local.Port()), Live: true}}}
	if c.s.cfg.Routes != nil {
		table = c.s.cfg.Routes()
	}
	var entries []string
	for _, n := range table.Nodes {
		if n.Host == "" && n.IP == "" { // The node runs on this machine
			n.IP = local.Addr().Unmap().String()
		}
		if n.Live && n.Port != 0 {
			entries = append(entries, fmt.Sprintf("%s|%s|%d", cmp.Or(n.Host, n.IP), n.IP, n.Port))
		}
	}
	slices.Sort(entries)
	return fmt.Sprintf("%d\n%s\n", table.DiscoveryVersion, strings.Join(entries, " ")), nil
}
