package coordinator_test

import (
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/replica"
	"unkai/internal/test/nodetest"
	"unkai/internal/test/topologytest"
)

// scriptedCluster is three coordinators with their replicas. A script decides the fate of each call, so a test
// can produce one exact interleaving. Nodes are numbered from 0.
type scriptedCluster struct {
	*nodetest.Cluster
	t       *testing.T
	engines []*fakeEngine
	turns   []*handover.Table // By default all nil, so that the coordinators compete
	script  atomic.Pointer[func(message) fate]
}

type callKind int

const (
	readCall callKind = iota
	prepareCall
	acceptCall
)

// message describes a call. A node's calls to its own replica are messages too.
type message struct {
	from, to int
	kind     callKind
}

// fate is what happens to a call. A call between nodes also takes a millisecond in each direction. A node's
// goroutine is paused for the delays of its own read, and before its own prepare or accept.
type fate struct {
	requestDelay, responseDelay time.Duration
	losesRequest, losesResponse bool
}

// runScripted runs a test in virtual time. Each key has n replicas, on the first attached nodes.
func runScripted(t *testing.T, n, attached int, test func(*testing.T, *scriptedCluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := &scriptedCluster{t: t, turns: make([]*handover.Table, 3), engines: newFakeEngines(3)}
		top := topologytest.New(topologytest.Shape{N: n, Nodes: 3, Attached: attached})
		c.Cluster = nodetest.NewReplicas(top, c.engines)
		c.Now.Store(1_800_000_000_000)
		c.setScript(func(message) fate { return fate{} })
		for i := range c.Nodes {
			c.startCoordinator(i)
		}
		test(t, c)
		time.Sleep(time.Minute) // Let delayed messages arrive
	})
}

// runOnThreeReplicas runs a test with a key that has the value "10", and whose replicas are in the nodes' order.
func runOnThreeReplicas(t *testing.T, test func(t *testing.T, c *scriptedCluster, key string)) {
	runScripted(t, 3, 3, func(t *testing.T, c *scriptedCluster) {
		key := findKey(c.Nodes[0].KnownTopology(), 1, 2, 3)
		c.run(0, set(key, "10"))
		c.pass(time.Second)
		test(t, c, key)
	})
}

func (c *scriptedCluster) startCoordinator(i int) {
	c.Nodes[i].Coordinator = c.Nodes[i].NewCoordinator(coordinator.Config{
		Turns:  c.turns[i],
		Local:  scriptedLocal{c.Nodes[i].Local, c, i},
		Remote: func(to kv.NodeID) coordinator.Replica { return scriptedLink{c, i, int(to) - 1} },
		Rand:   func() uint64 { return uint64(i) },
	})
	c.Nodes[i].Local.EnableVolatilePromises(0, c.Nodes[i].Coordinator.IsReserved)
}

func (c *scriptedCluster) setScript(script func(message) fate) { c.script.Store(&script) }

func (c *scriptedCluster) fateOf(m message) fate { return (*c.script.Load())(m) }

// pass advances the virtual time and the nodes' clock.
func (c *scriptedCluster) pass(d time.Duration) {
	time.Sleep(d)
	c.Now.Add(d.Milliseconds())
}

func (c *scriptedCluster) publish(top *topology.Topology, nodes ...int) {
	for _, i := range nodes {
		c.Nodes[i].OwnTopology.Store(top)
	}
}

func (c *scriptedCluster) nextFlush() *topology.Topology {
	return topologytest.Seal(c.Nodes[0].KnownTopology().Flush(), nil)
}

// findKey returns a key whose route has the given members.
func findKey(top *topology.Topology, members ...kv.NodeID) string {
	for i := 0; ; i++ {
		key := "k" + strconv.Itoa(i)
		if slices.Equal(top.LocateKey([]byte(key), new(kv.Placement)).Route.Members, members) {
			return key
		}
	}
}

func (c *scriptedCluster) run(node int, op kv.Op) kv.Result {
	op.NoRedirect = true
	return runOps(c.Nodes[node].Coordinator, op)[0]
}

func (c *scriptedCluster) start(node int, op kv.Op) <-chan kv.Result {
	done := make(chan kv.Result, 1)
	go func() { done <- c.run(node, op) }()
	return done
}

func (c *scriptedCluster) read(node int, key string) string {
	return formatResult(c.run(node, get(key)))
}

// purgeRecord removes a key's record from a replica, as the sweeper does with a flushed one.
func (c *scriptedCluster) purgeRecord(node int, key string) {
	e := c.engines[node]
	e.mu.Lock()
	defer e.mu.Unlock()
	e.minBallot = max(e.minBallot, e.records[key].Promise)
	delete(e.records, key)
}

type scriptedLocal struct {
	*replica.Local
	c    *scriptedCluster
	node int
}

func (l scriptedLocal) Read(call *replica.Call) bool {
	f := l.c.fateOf(message{l.node, l.node, readCall})
	time.Sleep(f.requestDelay)
	defer time.Sleep(f.responseDelay)
	return l.Local.Read(call)
}

func (l scriptedLocal) Prepare(call *replica.Call) bool {
	return l.write(prepareCall, call, l.Local.Prepare)
}

func (l scriptedLocal) Accept(call *replica.Call) bool {
	return l.write(acceptCall, call, l.Local.Accept)
}

// write treats the delay of the response as that of the fsync.
func (l scriptedLocal) write(kind callKind, call *replica.Call, execute func(*replica.Call) bool) bool {
	f := l.c.fateOf(message{l.node, l.node, kind})
	time.Sleep(f.requestDelay)
	execute(call) // The fake store responds at once
	if f.responseDelay == 0 || call.Status != replica.OK {
		return true
	}
	time.AfterFunc(f.responseDelay, func() { call.Done.OnCallDone(call) })
	return false
}

type scriptedLink struct {
	c        *scriptedCluster
	from, to int
}

func (l scriptedLink) Read(call *replica.Call) bool {
	return l.send(readCall, call, (*replica.Local).Read)
}

func (l scriptedLink) Prepare(call *replica.Call) bool {
	return l.send(prepareCall, call, (*replica.Local).Prepare)
}

func (l scriptedLink) Accept(call *replica.Call) bool {
	return l.send(acceptCall, call, (*replica.Local).Accept)
}

func (l scriptedLink) send(kind callKind, call *replica.Call, execute func(*replica.Local, *replica.Call) bool) bool {
	f := l.c.fateOf(message{l.from, l.to, kind})
	request := cloneCall(call)
	go func() {
		time.Sleep(time.Millisecond + f.requestDelay)
		if !f.losesRequest {
			execute(l.c.Nodes[l.to].Local, request)
		}
		time.Sleep(time.Millisecond + f.responseDelay)
		if f.losesRequest || f.losesResponse {
			call.Status, call.Err = replica.Unknown, errLost
		} else {
			copyResponse(call, request)
		}
		call.Done.OnCallDone(call)
	}()
	return false
}

func copyResponse(to, from *replica.Call) {
	to.Status = from.Status
	to.Err = from.Err
	to.Found = from.Found
	to.HighestBallot = from.HighestBallot
	to.Epoch = from.Epoch
	to.MinBallot = from.MinBallot
}
