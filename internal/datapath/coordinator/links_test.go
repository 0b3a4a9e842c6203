package coordinator_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/nodestate"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/peertest"
	"unkai/internal/test/topologytest"
)

// interceptor sees a copy of each call before its replica does. It may respond instead, by setting the status.
// It returns the delay of the call. Without a delay, the call completes synchronously.
type interceptor func(to kv.NodeID, kind callKind, call *replica.Call) time.Duration

func noDelay(kv.NodeID, callKind, *replica.Call) time.Duration { return 0 }

// delayRemote delays the calls to all nodes but the first.
func delayRemote(d time.Duration) interceptor {
	return func(to kv.NodeID, _ callKind, _ *replica.Call) time.Duration {
		if to == 1 {
			return 0
		}
		return d
	}
}

// link is a replica behind an interceptor.
type link struct {
	*replica.Local
	to        kv.NodeID
	intercept interceptor
}

func (l link) Read(c *replica.Call) bool    { return l.send(readCall, c, l.Local.Read) }
func (l link) Prepare(c *replica.Call) bool { return l.send(prepareCall, c, l.Local.Prepare) }
func (l link) Accept(c *replica.Call) bool  { return l.send(acceptCall, c, l.Local.Accept) }

func (l link) send(kind callKind, call *replica.Call, execute func(*replica.Call) bool) bool {
	sent := cloneCall(call)
	delay := l.intercept(l.to, kind, sent)
	switch {
	case delay == 0 && sent.Status == replica.Pending:
		return execute(call)
	case delay == 0:
		copyResponse(call, sent)
		return true
	}
	time.AfterFunc(delay, func() {
		if sent.Status == replica.Pending {
			execute(sent)
		}
		copyResponse(call, sent)
		call.Done.OnCallDone(call)
	})
	return false
}

// gateway is the ID of a process without a replica.
const gateway kv.NodeID = 99

type option func(*coordinator.Config)

// newNode returns a new coordinator that reaches all replicas, including its own, through an interceptor.
func (c *cluster) newNode(self kv.NodeID, intercept interceptor, options ...option) *coordinator.Coordinator {
	cfg := coordinator.Config{
		Self:     self,
		Remote:   func(to kv.NodeID) coordinator.Replica { return link{c.Nodes[to-1].Local, to, intercept} },
		Topology: c.Nodes[0].View,
		Now:      c.Now.Load,
		MaxValue: 1 << 20,
		Timeout:  time.Second,
		Rand:     func() uint64 { return 1 },
	}
	if self != gateway {
		cfg.Local = link{c.Nodes[self-1].Local, self, intercept}
	}
	for _, set := range options {
		set(&cfg)
	}
	node := nodetest.NewCoordinator(cfg)
	if self != gateway {
		c.Nodes[self-1].Local.EnableVolatilePromises(0, node.IsReserved)
	}
	return node
}

// withPeers describes the nodes from the first on. The others are healthy.
func withPeers(described ...nodestate.Peer) option {
	all := slices.Concat(described, make([]nodestate.Peer, clusterSize))
	return func(cfg *coordinator.Config) {
		cfg.Peers = peertest.Peers(clusterSize, func(id kv.NodeID) nodestate.Peer { return all[id-1] })
	}
}

var (
	healthyPeer = nodestate.Peer{}
	slowPeer    = nodestate.Peer{State: nodestate.Slow}
	stalledPeer = nodestate.Peer{State: nodestate.Stalled}
	downPeer    = nodestate.Peer{State: nodestate.Down}
	busyPeer    = nodestate.Peer{Busy: true}
	fullPeer    = nodestate.Peer{Full: true}
)

// withReplicas runs a test in virtual time. The key has one, two or three replicas, in the order of their nodes.
func withReplicas(t *testing.T, count int, test func(t *testing.T, c *cluster, key string)) {
	synctest.Test(t, func(t *testing.T) {
		members := []kv.NodeID{1, 2, 3}[:count]
		c := newClusterOf(t, 1, 0, len(members))
		test(t, c, findKey(c.Nodes[0].KnownTopology(), members...))
		time.Sleep(time.Hour) // Let delayed messages arrive
	})
}

// startOps runs a batch in the background, and waits until it is blocked.
func startOps(node *coordinator.Coordinator, ops ...kv.Op) <-chan []kv.Result {
	done := make(chan []kv.Result, 1)
	go func() { done <- runOps(node, ops...) }()
	synctest.Wait()
	return done
}

// loseData starts an epoch in which all buckets may have lost data. The records stay.
func (c *cluster) loseData(t *testing.T) {
	t.Helper()
	next := c.Nodes[0].KnownTopology().SetDataLoss(topology.DataLoss{})
	next.RouteFenceEpoch = next.Epoch
	next.DataLoss = topology.DataLoss{Suspect: topology.NewBucketSet(topologytest.AllBuckets(&next)), Epoch: next.Epoch}
	c.SetTopology(t, next)
}

func (c *cluster) storedValue(node kv.NodeID, key string) string {
	e := c.engines[node-1]
	e.mu.Lock()
	defer e.mu.Unlock()
	return string(e.records[key].Item.Value)
}

func deleteOp(key string) kv.Op { return kv.Op{Kind: kv.Delete, Key: []byte(key)} }
