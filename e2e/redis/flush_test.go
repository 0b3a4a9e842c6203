package redis

import (
	"errors"
	"fmt"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
)

// flushSite is a server's two ports.
type flushSite struct {
	memcached *harness.Conn
	redis     *redistest.Client
}

// startFlushCluster starts one node with a Redis port.
func startFlushCluster(t *testing.T, flags ...string) (*harness.Cluster, *harness.Member, flushSite) {
	addr := harness.FreeAddr(t)
	c := &harness.Cluster{T: t, Flags: append(flags, "--buckets", "16", "--redis", addr)}
	c.GrowTo(1)
	node := c.Members[0]
	return c, node, flushSite{harness.Connect(t, node.Process), redistest.Dial(t, addr)}
}

func startFlushGateway(t *testing.T, c *harness.Cluster, flags ...string) flushSite {
	addr := harness.FreeAddr(t)
	gateway := c.StartGateway(c.Members[0].Peer, append(flags, "--redis", addr)...)
	site := flushSite{harness.Connect(t, gateway.Process), redistest.Dial(t, addr)}
	site.memcached.ExpectServed(t, "delete none\r\n", "NOT_FOUND")
	return site
}

func (s flushSite) awaitMiss(t *testing.T, key string) {
	harness.Eventually(t, "the flush removes "+key, func() error {
		if reply := s.memcached.MustRequest(t, "mg "+key+"\r\n"); !strings.HasPrefix(reply, "EN") {
			return errors.New(reply)
		}
		return nil
	})
}

func (s flushSite) expectRefusal(t *testing.T, request string) {
	t.Helper()
	var reply string
	if redistest.IsMemcached(request) {
		reply = s.memcached.MustRequest(t, request+"\r\n")
	} else {
		reply = s.redis.Do(request)
	}
	if !strings.Contains(reply, "ERR") || !strings.Contains(reply, "--flush-prefix") {
		t.Errorf("%s: got %q, want an error that names --flush-prefix", request, reply)
	}
}

func TestFlushAllSparesOtherDatabases(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct{ namespace, gateway []string }{
		"strong":           {},
		"always writable":  {namespace: []string{"", "--r", "1", "--w", "1", "--yes"}},
		"hash tags":        {namespace: []string{"", "--hash-tags", "--yes"}},
		"gateway":          {gateway: []string{}},
		"gateway's prefix": {gateway: []string{"--prefix", "shop:", "--flush-prefix", "shop:"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c, node, site := startFlushCluster(t)
			if test.namespace != nil {
				c.MustRunCLI(node, append([]string{"namespace", "set"}, test.namespace...)...)
			}
			if test.gateway != nil {
				site = startFlushGateway(t, c, test.gateway...)
			}
			site.redis.Want("SELECT 3; SET old x; FLUSHDB; SET new x", "+OK")
			for i, flush := range []string{"flush_all\r\n", "flush_all 1\r\n"} {
				site.redis.Want(fmt.Sprintf("SELECT 0; SET page x; SELECT 2; SET lock%d x", i), "+OK")
				site.memcached.ExpectReply(t, flush, "OK")
				site.awaitMiss(t, "page")
				site.redis.Want("SELECT 2; EXISTS lock0 lock1", fmt.Sprint(":", i+1))
				site.redis.Want("SELECT 3; EXISTS old new", ":1")
			}
			site.redis.Want("FLUSHALL; SELECT 2; EXISTS lock0 lock1", ":0")
		})
	}
}

func TestSparedDatabasesSurviveRestart(t *testing.T) {
	t.Parallel()
	c, node, site := startFlushCluster(t)
	site.redis.Want("SET page x; SELECT 2; SET lock x", "+OK")
	site.memcached.ExpectReply(t, "flush_all\r\n", "OK")
	node.Kill(t)
	out := harness.RunProgram(t, 0, harness.BinaryPath(t), "export", "--data", node.Dir)
	if strings.Count(out, `"key"`) != 1 || !strings.Contains(out, "lock") {
		t.Errorf("the offline export is %s", out)
	}
	c.StartNode(0, "")
	c.ExpectListing(node, "@redis:2:lock")
}

func TestFlushSparesDurableKeysBesideCache(t *testing.T) {
	t.Parallel()
	c, node, direct := startFlushCluster(t)
	for _, prefix := range []string{"cache:", "pages:"} {
		c.MustRunCLI(node, "namespace", "set", prefix, "--evict", "--max-bytes", "1GB", "--yes")
	}
	c.MustRunCLI(node, "namespace", "set", "cache:locks:", "--evict=false")
	gateway := startFlushGateway(t, c)
	restricted := startFlushGateway(t, c, "--flush-prefix", "cache:")

	c.StoreKeys(node, "cache:1 cache:locks:1 pages:1 session:1")
	for _, site := range []flushSite{direct, gateway} {
		for _, request := range []string{"flush_all", "flush_all 1", "FLUSHALL", "FLUSHDB"} {
			site.expectRefusal(t, request)
		}
	}
	c.ExpectListing(node, "cache:1 cache:locks:1 pages:1 session:1")
	restricted.memcached.ExpectReply(t, "flush_all\r\n", "OK")
	c.ExpectListing(node, "cache:locks:1 pages:1 session:1")

	// The cluster now holds only caches. The durable key is written while the delayed flush is pending.
	c.MustRunCLI(node, "delete", "session:1")
	gateway.redis.Want("SET cache:1 x; FLUSHALL", "+OK")
	c.ExpectListing(node, "cache:locks:1")
	direct.redis.Want("SET pages:1 x", "+OK")
	direct.memcached.ExpectReply(t, "flush_all 1\r\n", "OK")
	direct.redis.Want("SET session:2 x", "+OK")
	direct.awaitMiss(t, "pages:1")
	c.ExpectListing(node, "cache:locks:1 session:2")
}

func TestOneNodeDisablesFlushesOfGateways(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16", "--disable-flush-all"}}
	c.GrowTo(1)
	c.Flags = nil
	c.GrowTo(2)
	startFlushGateway(t, c).memcached.ExpectReply(t, "flush_all\r\n", "CLIENT_ERROR flush_all not allowed")
}
