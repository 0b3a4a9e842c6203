package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"unkai/internal/test/redistest"
	"unkai/internal/tools/lincheck/checktest"
)

const (
	// Four clients share each key of the mixed history.
	// That history records Redis and memcached requests on the same keys, and is checked for linearizability.
	numPortClients = 8
	mixedSlots     = 2

	// The scripts contain no spaces, because redistest splits a request into arguments at each space.
	releaseScript = "if(redis.call('get',KEYS[1])==ARGV[1])then(redis.call)('del',KEYS[1])return(1)end;return(0)"
	limitScript   = "if(redis.call('incr',KEYS[1])==1)then(redis.call)('pexpire',KEYS[1],ARGV[1])return(1)end;return(0)"
)

// exchange is a pipeline and its expected replies.
type exchange struct{ requests, replies string }

// singleUseLoads are the lives of keys that one client uses once. Their tombstones keep the purges busy.
var singleUseLoads = [][]exchange{
	{{"SET $k token NX", "+OK"}, {"EVAL " + releaseScript + " 1 $k token", ":1"}},
	{{"EVAL " + limitScript + " 1 $k 500", ":1"}},
	{{"MULTI; INCR $k; PEXPIRE $k 500; EXEC", "+OK; +QUEUED; +QUEUED; *[ :1 :1 ]"}},
	{{"SET $k 1; INCR $k; GET $k; APPEND $k 0; GETDEL $k; EXISTS $k", `+OK; :2; $"2"; :2; $"20"; :0`}},
	{{"HSET $k user 7", ":1"}, {"HGET $k user; DEL $k", `$"7"; :1`}},
	{{"add $k 0 0 1\r\nx", "STORED"}, {"delete $k", "DELETED"}},
	{{"set $k 0 1 1\r\nx", "STORED"}},
}

// portClient sends requests to the Redis and memcached ports of random nodes and gateways. It never
// retries a request.
type portClient struct {
	sim    *Simulation
	number int
	rand   *rand.Rand
}

// runPortClient sends random requests. With cfg.Groups, the keys have hash tags (groups.go).
func (sim *Simulation) runPortClient(ctx context.Context, number int) {
	c := portClient{sim, number, rand.New(rand.NewPCG(sim.cfg.Seed, uint64(number)+9000))}
	for i := 0; waitForTurn(ctx, c.rand, sim.cfg.ClientPause); i++ {
		switch {
		case sim.cfg.Groups && c.rand.IntN(2) == 0:
			c.useGroup()
		case c.rand.IntN(2) == 0:
			c.useSharedKey()
		case sim.cfg.Groups: // Two clients share each tag
			c.useKeyOnce(fmt.Sprintf("%s{%d}once%d.%d", groupNamespace, number/2, number, i))
		default:
			c.useKeyOnce(fmt.Sprintf("once%d.%d", number, i))
		}
	}
}

// useSharedKey sends a request that joins the mixed history.
func (c portClient) useSharedKey() {
	key := c.sim.mixed.PickKey(c.number % mixedSlots)
	if c.sim.cfg.Groups {
		key = sharedGroup + key
	}
	op := checktest.NewMixedOp(c.rand, key)
	finish := c.sim.mixed.StartOp(op)
	replies, _ := c.send(key, op.Request)
	finish(replies)
}

func (c portClient) useKeyOnce(key string) {
	for _, e := range singleUseLoads[c.rand.IntN(len(singleUseLoads))] {
		replies, ok := c.send(key, strings.ReplaceAll(e.requests, "$k", key))
		if !ok {
			return
		}
		if got := strings.Join(replies, "; "); got != e.replies {
			c.sim.fail(fmt.Errorf("%s: %q got %s, want %s", key, e.requests, got, e.replies))
		}
	}
	c.sim.countAction("key used once")
}

// send sends a pipeline on a new connection, and reports whether all requests succeeded. It returns no
// replies if the port refuses the connection, as it does while a node is not ready.
// A failed request fails the simulation unless an injected fault explains it.
func (c portClient) send(key, pipeline string) (replies []string, ok bool) {
	sim, start := c.sim, time.Now()
	p := sim.hosts[c.rand.IntN(len(sim.hosts))].ports.Load()
	if p == nil || p.crashed.Load() || c.rand.IntN(2) == 0 {
		p = sim.gatewayPorts[c.rand.IntN(len(sim.gatewayPorts))]
	}
	port := p.redis
	if redistest.IsMemcached(pipeline) {
		port = p.memcache
	}
	conn := port.dial()
	if conn == nil {
		return nil, false
	}
	defer conn.Close()
	replies = redistest.Wrap(conn).Send(pipeline)
	if p.crashed.Load() {
		replies = []string{"!" + errCrashed.Error()}
	}
	sim.logf("port client %d at host %d: %q: %q", c.number, p.host.number, pipeline, replies)
	if slices.ContainsFunc(replies, checktest.IsFailure) {
		sim.requireCause(request{host: p.host, key: key, start: start}, fmt.Sprintf("%q: %q", pipeline, replies))
		return replies, false
	}
	sim.countAction("request at a port")
	return replies, true
}
