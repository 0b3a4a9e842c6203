package redis

import (
	"fmt"
	"net"
	"strconv"

	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// Roles tells clients which node of a Sentinel group is the master. A replica still serves every command. The
// handshake of a multiplexer fixes the role that its connection reports (multiplexer.go).
type Roles interface {
	Replication() Replication
	// AssignRole returns the role for one connection of a multiplexer, and may wait for other nodes. It
	// drains the connection once that role is outdated.
	AssignRole(c *frontend.Conn, multiplexerID []byte) (isReplica bool)
	ReleaseRole(c *frontend.Conn)
}

// Replication is a node's place in its Sentinel group. The zero value describes a standalone server. An
// address with an empty host means the host that the client used.
type Replication struct {
	IsReplica bool
	Master    string   // Of a replica; empty if there is none
	Replicas  []string // Of the master
}

// describeReplication returns what this connection's client must see.
func (c *conn) describeReplication() Replication {
	// Lettuce reads roles only if it does not use Sentinel, and then refuses to write to a replica.
	if c.s.Roles == nil || c.library == lettuce || c.fixedRole == fixedMaster {
		return Replication{}
	}
	r := c.s.Roles.Replication()
	if c.fixedRole == fixedReplica && !r.IsReplica {
		return Replication{IsReplica: true}
	}
	return r
}

// RunRole handles ROLE.
func (c *conn) RunRole([][]byte) resp.Value {
	r := c.describeReplication()
	if !r.IsReplica {
		var replicas []resp.Value
		for _, addr := range r.Replicas {
			host, port := c.ResolveAddress(addr)
			replicas = append(replicas, resp.Array(resp.String(host), resp.String(port), resp.String("0")))
		}
		return resp.Array(resp.String("master"), resp.Int(0), resp.Array(replicas...))
	}
	if r.Master == "" {
		return resp.Array(resp.String("slave"), resp.String("?"), resp.Int(0), resp.String("connect"), resp.Int(-1))
	}
	host, port := c.ResolveAddress(r.Master)
	number, _ := strconv.ParseInt(port, 10, 64) // The node has validated its address
	return resp.Array(resp.String("slave"), resp.String(host), resp.Int(number), resp.String("connected"), resp.Int(0))
}

func (c *conn) addReplicationInfo(w *infoWriter) {
	if w.skipping {
		return
	}
	// A multiplexer reads the role from the INFO in its handshake.
	c.fixRoleOfMultiplexer()
	r := c.describeReplication()
	switch {
	case !r.IsReplica:
		w.add("role", "master")
	case r.Master == "":
		w.add("role", "slave")
		w.add("master_link_status", "down")
	default:
		host, port := c.ResolveAddress(r.Master)
		w.add("role", "slave")
		w.add("master_host", host)
		w.add("master_port", port)
		w.add("master_link_status", "up")
		w.addInt("slave_read_only", 0)
	}
	w.addInt("connected_slaves", int64(len(r.Replicas)))
	for i, addr := range r.Replicas {
		host, port := c.ResolveAddress(addr)
		w.add(fmt.Sprint("slave", i), fmt.Sprintf("ip=%s,port=%s,state=online,offset=0,lag=0", host, port))
	}
}

// ResolveAddress splits an advertised address, and fills in an empty host.
func (c *Handshake) ResolveAddress(addr string) (host, port string) {
	host, port, _ = net.SplitHostPort(addr) // Both addresses are valid
	if host == "" {
		host, _, _ = net.SplitHostPort(c.NetConn().LocalAddr().String())
	}
	return host, port
}
