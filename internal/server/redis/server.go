// Package redis serves the Redis commands that one record can hold, on the connections of package frontend. A
// record holds one key, or a group in a namespace with hash tags (record_id.go, group.go). The port is the [Server]
// that has the client's connection. A multiplexer is one client object of StackExchange.Redis, with its connections
// to all nodes.
//
// # Request processing
//
// A connection turns each request into a step. Consecutive steps that can safely run together form a stage
// (frontend.Stage). A step is one of these:
//
//   - A fixed reply.
//   - A kv.Op, if one operation has the command's effect, as for GET, SET and DEL.
//   - A [procedure], for any other command, a script or a transaction. Each of its commands or scripts is a call.
//     It runs in its record's round on the coordinator, which receives it in an operation called a program
//     (programs.go, interpreter.go).
//
// A procedure runs in a queue of this process instead (queue.go) if it only reads, or if the coordinator cannot run
// it. In each cycle, the queue reads the item, applies the waiting procedures to a copy, and commits it with one
// write that fails if the key has changed (cycle.go).
//
// A command with keys in several records runs as one step per key, if its replies can be merged. MSET, RENAME
// and transactions on several records require Settings.NonAtomic or a cache namespace.
//
// Package rediscmd defines the commands' effects, and package rediskey maps databases and collections to keys and
// items. Package script runs Lua. Package sentinel chooses the master that [Roles] reports. Package frontend defines
// drains, refusals and the rejecter. Package groupcmd defines a group's layout.
//
// Procedures run on a [loadedRecord]. Their memory comes from a [budget]: the connection, an [overdraft] or a
// [programMemory].
//
// # Invariants
//
//   - A connection's steps on one record take effect in order. Its stages run one at a time.
//   - A procedure takes effect at most once. The port submits it again only after a result that shows no effect.
//   - A failure (NOTAPPLIED or INDOUBT) is the reply to the whole request. It is never an element of an
//     array, where client libraries would treat it as a miss.
//   - Queued commands and unsent replies count against the frontend's account.
//
// # Goroutines and locks
//
// Exactly one goroutine runs a record's queue. The connection that creates the queue runs its first
// cycle, and starts a goroutine if procedures remain. No lock is held during a call or with another lock.
package redis

import (
	"errors"
	"net"
	"sync"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/base/setting"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
	"unkai/internal/server/frontend"
	"unkai/internal/server/redis/compiled"
	"unkai/internal/telemetry/activity"
)

// Scripts compiles and caches scripts. It is an interface so that programs which embed a node do
// not link the interpreter.
type Scripts interface {
	// Load returns an error whose text is a Redis error reply.
	Load(source []byte, memory *account.Consumer) (*compiled.Script, error)
	// Lookup accepts a SHA-1 in any case. It returns nil if the script is not cached.
	Lookup(sha string) *compiled.Script
	Flush()
}

// Settings are the options of the Redis port that nodes and gateways share.
type Settings struct {
	// Listen is the port's address, or "" to disable it.
	Listen string
	// NonAtomic allows MSET, RENAME and MULTI with several keys outside cache namespaces.
	NonAtomic bool
	// Scripts is required if Listen is set.
	Scripts Scripts
}

// Validate returns a setting.Error for each invalid setting.
func (s *Settings) Validate() error {
	var errs setting.Errors
	_, _, err := net.SplitHostPort(s.Listen)
	errs.AddIf(s.Listen != "" && err != nil, "redis", "%q is not HOST:PORT, as in 127.0.0.1:6379", s.Listen)
	return errors.Join(errs...)
}

// Config connects the Redis port to its process.
type Config struct {
	Settings
	Network  peer.Network
	Peers    nodestate.Source
	Topology func() *topology.View
	// ServesStrongKeys, if set, returns false while clients of strong keys should use another node.
	ServesStrongKeys func() bool
	// Roles is nil without a Sentinel port.
	Roles Roles
	// KeyPrefix is the prefix that the frontend's handler adds to every key.
	KeyPrefix string
	// Timeout limits how long a procedure waits in its queue and runs.
	Timeout time.Duration
	// SlowLog receives slow scripts and procedures.
	SlowLog *activity.SlowLog
}

// Server is the state that Redis connections share.
type Server struct {
	Config
	front       *frontend.Server
	frontConfig frontend.Config
	queues      *queues
	collections *collectionCache
	workspaces  sync.Pool            // Of *workspace
	timeSource  func() rediscmd.Time // readTime, bound once so that no command allocates it
	// withoutScripts maps the ID of each node that has refused a script to its boot ID.
	withoutScripts sync.Map
}

// New returns a Server. Pass its NewConn to front.Serve.
func New(front *frontend.Server, cfg Config) *Server {
	s := &Server{Config: cfg, front: front, frontConfig: front.Config()}
	s.timeSource = s.readTime
	s.queues = newQueues(front, cfg)
	s.collections = newCollectionCache(s.frontConfig.Memory.Size())
	s.workspaces.New = func() any { return &workspace{shared: front.NewWorkspace(), sources: map[string][]byte{}} }
	return s
}

// NewConn returns the protocol state of a new connection.
func (s *Server) NewConn(fc *frontend.Conn) frontend.Protocol {
	fc.LimitNotice = limitNotice
	return &conn{Conn: fc, guard: s.frontConfig.Guard, mode: modeStandalone, version: resp.RESP2, s: s}
}

// isEventual reports whether a stored key or a record ID is always-writable.
func (s *Server) isEventual(key []byte) bool { return s.Topology().IsEventual(s.clusterKey(key)) }

// allowsNonAtomic reports whether a stored key or a record ID may be part of a request that runs key by key, although
// Redis runs it atomically. A cache can lose any key at any time, so its clients cannot rely on atomicity.
func (s *Server) allowsNonAtomic(key []byte) bool {
	return s.NonAtomic || s.Topology().IsEvictable(s.clusterKey(key))
}

func (s *Server) addKeyPrefix(key []byte) []byte { return withPrefix(s.KeyPrefix, key) }

// withPrefix returns key itself if prefix is empty.
func withPrefix(prefix string, key []byte) []byte {
	if prefix == "" {
		return key
	}
	return append([]byte(prefix), key...)
}
