package redis

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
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

func (s flushSite) awaitTopologyOf(t *testing.T, other flushSite) {
	harness.Eventually(t, "the gateway has the latest topology", func() error {
		epoch := regexp.MustCompile(`unkai_epoch \d+`)
		want := epoch.FindString(other.memcached.MustRequest(t, "stats\r\n"))
		if got := epoch.FindString(s.memcached.MustRequest(t, "stats\r\n")); got != want || want == "" {
			return fmt.Errorf("got %q, want %q", got, want)
		}
		return nil
	})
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

// The servers have the settings of 'unkai init', and start before the caches are declared.
func TestDeclaringACacheIsEnoughToClearIt(t *testing.T) {
	t.Parallel()
	c, node, direct := startFlushCluster(t, "--disable-flush-all")
	gateway := startFlushGateway(t, c, "--disable-flush-all")
	restricted := startFlushGateway(t, c, "--flush-prefix", "cache:")
	shop := startFlushGateway(t, c, "--prefix", "shop:")
	gateway.redis.Want("FLUSHDB", "-UNSUPPORTED ERR the flush covers no cache...")
	c.AwaitCLIOutput(node, "refused", "nodes")
	c.MustRunCLI(node, "namespace", "set", "cache:locks:", "--evict=false")
	for _, prefix := range []string{"cache:", "pages:", "shop:cache:", "@redis:1:"} {
		c.MustRunCLI(node, "namespace", "set", prefix, "--evict", "--max-bytes", "1GB", "--yes")
	}
	for _, site := range []flushSite{gateway, restricted, shop} {
		site.awaitTopologyOf(t, direct)
	}

	const durable = "@redis:2:lock cache:locks:1 session:1 shop:cart"
	for _, test := range []struct {
		site          flushSite
		request, kept string
	}{
		{direct, "flush_all", "@redis:1:page"},
		{gateway, "flush_all", "@redis:1:page"},
		{gateway, "SELECT 1; FLUSHDB", "cache:1 pages:1 shop:cache:1"},
		{gateway, "FLUSHALL", ""},
		{restricted, "flush_all", "@redis:1:page pages:1 shop:cache:1"},
		{shop, "flush_all", "@redis:1:page cache:1 pages:1"},
	} {
		c.StoreKeys(node, durable+" @redis:1:page cache:1 pages:1 shop:cache:1")
		if redistest.IsMemcached(test.request) {
			test.site.memcached.ExpectReply(t, test.request+"\r\n", "OK")
		} else {
			test.site.redis.Want(test.request, "+OK")
		}
		c.ExpectListing(node, strings.Join(slices.Sorted(strings.FieldsSeq(durable+" "+test.kept)), " "))
	}
	gateway.redis.Want("SELECT 2; FLUSHDB", "-UNSUPPORTED ERR the flush covers no cache...")

	direct.memcached.ExpectReply(t, "flush_all 1\r\n", "OK")
	direct.awaitMiss(t, "pages:1")
	c.ExpectListing(node, "@redis:1:page "+durable)
}

func TestCacheProtectsDurableKeysWithoutAnySetting(t *testing.T) {
	t.Parallel()
	c, node, site := startFlushCluster(t)
	c.MustRunCLI(node, "namespace", "set", "@redis:1:", "--evict", "--max-bytes", "1GB")
	site.redis.Want("SET session x; FLUSHDB", "-UNSUPPORTED ERR the flush covers no cache...")
	site.memcached.ExpectReply(t, "flush_all\r\n", "SERVER_ERROR not applied: the flush covers no cache, "+
		"and all other keys are protected once a cache is declared")
	site.redis.Want("FLUSHALL; GET session", `$"x"`)
}

// One tenant's flush leaves the caches of another, also through a gateway's default user.
func TestFlushClearsOnlyTheCachesOfItsUser(t *testing.T) {
	t.Parallel()
	c, node, direct := startFlushCluster(t)
	for _, prefix := range []string{"a:cache:", "b:cache:"} {
		c.MustRunCLI(node, "namespace", "set", prefix, "--evict", "--max-bytes", "1GB")
	}
	c.MustRunCLI(node, "user", "add", "a", "--can", "read,write,monitor", "--prefix", "a:")
	addr := harness.FreeAddr(t)
	gateway := c.StartGateway(node.Peer, "--default-user", "a", "--redis", addr)
	client := redistest.Dial(t, addr)
	direct.redis.Want("SET a:cache:1 x; SET a:session x; SET b:cache:1 x", "+OK")
	if reply := redistest.Dial(t, gateway.Addr).Send("flush_all")[0]; reply != "OK" {
		t.Errorf("flush_all returns %q", reply)
	}
	c.ExpectListing(node, "a:session b:cache:1")
	client.Want("GET b:cache:1", "-NOPERM user a may not...")
	c.MustRunCLI(node, "user", "remove", "a", "--yes")
	harness.Eventually(t, "the gateway follows the removal", func() error {
		if reply := client.Do("GET", "a:session"); !strings.Contains(reply, "--default-user does not exist") {
			return errors.New(reply)
		}
		return nil
	})
}

func TestOneNodeDisablesFlushesOfGateways(t *testing.T) {
	t.Parallel()
	c := &harness.Cluster{T: t, Flags: []string{"--buckets", "16", "--disable-flush-all"}}
	c.GrowTo(1)
	c.Flags = nil
	c.GrowTo(2)
	startFlushGateway(t, c).memcached.ExpectReply(t, "flush_all\r\n", "CLIENT_ERROR flush_all not allowed")
}
