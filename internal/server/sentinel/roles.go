package sentinel

import (
	"context"
	"slices"
	"sync"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis"
)

// Under Sentinel, a multiplexer of StackExchange.Redis connects to the master and to all replicas, and reads
// each role once per connection. If it sees two masters, it alternates between them and reorders its
// commands. Among all connections of a multiplexer, only those to one node may therefore see the role of a master. A
// node closes a connection whose role is outdated.

const (
	// roleTimeout is how long a handshake waits for the multiplexer's connections to other nodes to open or close.
	roleTimeout = time.Second
	// rolePollInterval is the pause between two polls of the other sentinels, while a client waits for its role.
	rolePollInterval = 20 * time.Millisecond
)

// role is what a node has told a connection of a multiplexer.
type role uint8

const (
	roleUndecided role = iota // AssignRole is still running
	roleMaster
	roleReplica
	// roleStandalone is reported as a master. The multiplexer uses no other node, so it is a direct client.
	roleStandalone
	// rolePresumedReplica is reported as a replica, until the master can be asked.
	rolePresumedReplica
)

func (r role) isWritable() bool { return r == roleMaster || r == roleStandalone }

func (r role) isOutdated(v view) bool {
	switch r {
	case roleMaster:
		return !v.isMaster()
	case roleReplica:
		return v.isMaster()
	case rolePresumedReplica:
		return v.hasMaster()
	default:
		return false
	}
}

// multiplexerMethod asks a node about its connections from one multiplexer.
const multiplexerMethod rpc.Method[multiplexerRequest, multiplexerState] = "sentinel_multiplexer"

type multiplexerRequest struct {
	ID []byte `json:"id"`
	// FromMaster asks the node to close the connections that it has reported as writable.
	FromMaster bool `json:"from_master"`
}

// multiplexerState is one node's response. It is the zero value if the node has not responded. SeesMaster and
// SeesReplica report what the node has told the multiplexer's open connections.
type multiplexerState struct {
	HasResponded bool `json:"has_responded"`
	IsConnected  bool `json:"is_connected"`
	SeesMaster   bool `json:"sees_master"`
	SeesReplica  bool `json:"sees_replica"`
}

// multiplexers holds the open connections of multiplexers that may use Sentinel.
type multiplexers struct {
	mu    sync.Mutex
	conns map[*frontend.Conn]multiplexerConn // Connections to the Redis port; guarded by mu
}

type multiplexerConn struct {
	id   string // All connections of one multiplexer send the same ID
	role role
}

func (m *multiplexers) set(c *frontend.Conn, state multiplexerConn) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.conns[c] = state
}

// describe reports on the connections of one multiplexer. If drainsWritable is set, it also drains those that see a
// master here. A connection whose drain has run out of time (MustInterrupt) counts as closed.
func (m *multiplexers) describe(id string, drainsWritable bool) multiplexerState {
	m.mu.Lock()
	defer m.mu.Unlock()
	state := multiplexerState{HasResponded: true}
	for c, mc := range m.conns {
		if mc.id != id || c.MustInterrupt() { // A close can take long if the client is unreachable
			continue
		}
		state.IsConnected = true
		state.SeesMaster = state.SeesMaster || mc.role.isWritable()
		state.SeesReplica = state.SeesReplica || mc.role == roleReplica
		if drainsWritable && mc.role.isWritable() {
			c.StartDrain()
		}
	}
	return state
}

func (m *multiplexers) drainOutdated(v view) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for c, mc := range m.conns {
		if mc.role.isOutdated(v) {
			c.StartDrain()
		}
	}
}

func (d *Directory) describeMultiplexer(_ kv.NodeID, req multiplexerRequest) (multiplexerState, error) {
	return d.multiplexers.describe(string(req.ID), req.FromMaster && !d.refreshView().isMaster()), nil
}

// AssignRole implements redis.Roles.
func (d *Directory) AssignRole(c *frontend.Conn, id []byte) (isReplica bool) {
	state := multiplexerConn{id: string(id)}
	d.multiplexers.set(c, state)
	deadline := time.Now().Add(roleTimeout)
	for {
		role, isFinal := d.selectRole(id)
		if isFinal || time.Now().After(deadline) {
			state.role = role
			d.multiplexers.set(c, state)
			return !role.isWritable()
		}
		time.Sleep(rolePollInterval)
	}
}

// selectRole asks the other nodes about a multiplexer. A role that is not final applies only after roleTimeout.
func (d *Directory) selectRole(id []byte) (_ role, isFinal bool) {
	v := d.refreshView()
	if !v.hasMaster() {
		return rolePresumedReplica, false
	}
	var peers []kv.NodeID
	for _, other := range v.others {
		if !other.hasLapsed { // Otherwise the node has become unreachable or restarted
			peers = append(peers, other.node)
		}
	}
	request := multiplexerRequest{ID: id, FromMaster: v.isMaster()}
	states := multiplexerMethod.CallAll(context.Background(), d.cfg.RPC, peers, nil, callTimeout, request)
	var atMaster multiplexerState
	if i := slices.Index(peers, v.master.node); i >= 0 {
		atMaster = states[i]
	}
	hasMasterElsewhere := slices.ContainsFunc(states, func(s multiplexerState) bool { return s.SeesMaster })
	hasReplicaElsewhere := slices.ContainsFunc(states, func(s multiplexerState) bool { return s.SeesReplica })
	switch {
	case v.isMaster() && hasMasterElsewhere: // Wait until the old master has closed its connection
		return roleReplica, false
	case v.isMaster():
		return roleMaster, true
	case atMaster.IsConnected, hasReplicaElsewhere: // The multiplexer uses several nodes
		return roleReplica, true
	case atMaster.HasResponded: // Its connection to the master may yet open
		return roleStandalone, false
	}
	return rolePresumedReplica, false
}

// ReleaseRole implements redis.Roles.
func (d *Directory) ReleaseRole(c *frontend.Conn) {
	d.multiplexers.mu.Lock()
	defer d.multiplexers.mu.Unlock()
	delete(d.multiplexers.conns, c)
}

// Replication implements redis.Roles.
func (d *Directory) Replication() redis.Replication {
	v := d.refreshView()
	r := redis.Replication{IsReplica: !v.isMaster()}
	if r.IsReplica {
		r.Master = v.master.Redis
		return r
	}
	for _, replica := range v.listReplicas() {
		if replica.servesClients() {
			r.Replicas = append(r.Replicas, replica.Redis)
		}
	}
	return r
}
