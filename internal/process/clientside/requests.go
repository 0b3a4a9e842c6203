package clientside

import (
	"context"
	"fmt"
	"net"
	"slices"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/cluster/clock"
	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/peer/slownodes"
	"unkai/internal/security/certs"
	"unkai/internal/server/frontend"
	"unkai/internal/server/listen"
	"unkai/internal/server/memcache"
	"unkai/internal/server/redis"
	"unkai/internal/telemetry/activity"
)

// Cluster is a process's access to the cluster.
type Cluster struct {
	Self      kv.NodeID
	IsGateway bool
	// KeyPrefix is a gateway's --prefix, which its frontend.Handler adds to every key.
	KeyPrefix string
	Network   peer.Network
	Topology  func() *topology.View
	Health    *slownodes.Monitor
	Clock     *clock.Clock
	Holds     *hold.Client
	Memory    *account.Account
	SlowLog   *activity.SlowLog
}

// Open creates the gate and the frontend. cfg has the callbacks that differ between a node and a gateway.
func (p *Ports) Open(c Cluster, cfg frontend.Config) {
	p.cluster = c
	p.Gate = admission.New(admission.Config{
		IsGateway:   c.IsGateway,
		Timeout:     p.cfg.RequestTimeout,
		Memory:      c.Memory,
		MaxValue:    p.cfg.MaxValue,
		Distance:    func(key []byte) time.Duration { return p.Router.Distance(key) },
		DiskLatency: c.Health.DiskLatency,
		LacksCPU:    c.Health.LacksCPU,
	})
	cfg.Holds = c.Holds
	cfg.Now, cfg.TTLLead = c.Clock.Now, c.Clock.TTLLead
	cfg.Guard = p.Auth
	cfg.OnFailure, cfg.OnDelay = p.recordFailure, p.recordDelay
	cfg.IsDistant = func(key []byte) bool { return p.Router.IsDistant(key) }
	cfg.Namespaces = func() *topology.NamespaceTable { return &c.Topology().NamespaceTable }
	cfg.NamespacePrefix = c.KeyPrefix
	cfg.Memory = c.Memory
	cfg.MaxConns = p.cfg.MaxConns
	cfg.MaxKeyLen = kv.MaxKeyLen - len(c.KeyPrefix)
	cfg.MaxValueLen = p.cfg.MaxValue
	cfg.IdleTimeout = p.cfg.IdleTimeout
	cfg.MaxBufferWait = admission.MaxWait(p.cfg.RequestTimeout)
	cfg.DisableFlushAll = p.cfg.DisableFlushAll
	cfg.FlushPrefix = p.cfg.ClientFlushPrefix(c.KeyPrefix)
	cfg.Version = p.cfg.Version
	cfg.Log = p.cfg.Log
	p.Frontend = frontend.New(cfg)
}

// OpenRouter creates the router. cfg has the process's local coordinator, and the network for its clients' requests.
func (p *Ports) OpenRouter(cfg router.Config) {
	cfg.Self = p.cluster.Self
	cfg.Topology = p.cluster.Topology
	cfg.Peers = p.cluster.Health.Peers
	cfg.Timeout = p.cfg.RequestTimeout
	cfg.Gate = p.Gate
	cfg.Holds = p.cluster.Holds
	cfg.SlowLog = p.cluster.SlowLog
	p.Router = router.New(cfg)
}

// ServeClients serves the memcached and Redis ports that are enabled. cfg has the parts that only a node provides.
func (p *Ports) ServeClients(cfg redis.Config) {
	if p.Memcached != nil {
		p.Serve("memcached", p.Memcached, memcache.New(p.Frontend))
	}
	if p.Redis != nil {
		cfg.Settings = p.cfg.Redis
		cfg.Network = p.cluster.Network
		cfg.Peers = p.cluster.Health.Peers
		cfg.Topology = p.cluster.Topology
		cfg.KeyPrefix = p.cluster.KeyPrefix
		cfg.Timeout = p.cfg.RequestTimeout
		cfg.SlowLog = p.cluster.SlowLog
		p.Serve("Redis", p.Redis, redis.New(p.Frontend, cfg).NewConn)
	}
}

// Serve passes a listener to the frontend, which closes it in CloseClients. Only a TCP port uses TLS.
func (p *Ports) Serve(protocolName string, l net.Listener, newProtocol func(*frontend.Conn) frontend.Protocol) {
	p.unserved = slices.DeleteFunc(p.unserved, func(other net.Listener) bool { return other == l })
	listen.SetPacer(l, p.Gate) // Lets the gate delay the acceptance of new connections
	if l.Addr().Network() != "unix" {
		l = p.Certs.WrapListener(l, certs.PortClients, p.cfg.MaxConns)
	}
	p.process.Go(func(context.Context) {
		if err := p.Frontend.Serve(l, newProtocol); err != nil {
			p.process.Fail(fmt.Errorf("serve %s clients: %w", protocolName, err))
		}
	})
}

// recordFailure adds a failed operation to the slow log, unless it already has an entry here or on another node.
func (p *Ports) recordFailure(op *kv.Op, res *kv.Result) {
	if !res.Noted {
		p.logOperation(op, res, 0)
	}
}

// recordDelay logs a slow operation whose time went to neither the router nor a coordinator.
func (p *Ports) recordDelay(op *kv.Op, res *kv.Result, took time.Duration) {
	if took >= p.cluster.SlowLog.Threshold() {
		p.logOperation(op, res, took)
	}
}

// logOperation logs the whole key, because a node checks that against the viewer's permissions.
func (p *Ports) logOperation(op *kv.Op, res *kv.Result, took time.Duration) {
	whole := kv.Op{Kind: op.Kind, Key: slices.Concat([]byte(p.cluster.KeyPrefix), op.Key)}
	p.cluster.SlowLog.Record(&whole, res, took, activity.Timings{})
}
