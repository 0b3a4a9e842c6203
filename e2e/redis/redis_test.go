package redis

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
)

func expectRedisReply(t *testing.T, c *redistest.Client, request, want string) {
	t.Helper()
	harness.MustSucceed(t, fmt.Sprintf("%.80q", request), func() error { return harness.SendRedisRequest(t, c, request, want) })
}

func TestRedisDataSurvivesBackupAndExport(t *testing.T) {
	t.Parallel()
	source, c := harness.StartNodeWithRedisClient(t)
	key := strings.Repeat("long\xff\n", 100)
	c.Want("SELECT 2; HSET "+key+" a 1 b \xfe", ":2")
	c.Want("PEXPIREAT "+key+" 4000000000000", ":1")
	c.Want("GETEX "+key+" PERSIST", "-WRONGTYPE...")
	c.Want("RPUSH l b \xfe; SADD s a; ZADD z 1.5 a; GETEX z EX 9; TTL z", ":-1")
	dir := filepath.Join(t.TempDir(), "backup")
	harness.RunUnkaiWithInput(t, "", "backup", dir, "--http", source.HTTPAddr)
	lines := harness.RunUnkaiWithInput(t, "", "export", "--http", source.HTTPAddr)
	for _, command := range [][]string{{"restore", dir}, {"import", "json", "-"}} {
		target, c := harness.StartNodeWithRedisClient(t)
		harness.RunUnkaiWithInput(t, lines, append(command, "--endpoint", target.Addr)...)
		c.Want("FLUSHDB; SELECT 2; HGETALL "+key, `*[ $"a" $"1" $"b" $"\xfe" ]`)
		c.Want("EXPIRETIME "+key, ":4000000000")
		c.Want("TYPE "+key, "+hash")
		c.Want("SCAN 0 TYPE hash", `*[ $"0" *[ $"long...`)
		c.Want("LRANGE l 0 -1", `*[ $"b" $"\xfe" ]`)
		c.Want("SMEMBERS s", `*[ $"a" ]`)
		c.Want("ZSCORE z a", `$"1.5"`)
		c.Want("FLUSHDB; DBSIZE", ":0")
	}
}

func TestRedisRefusesConditionsOnAlwaysWritableKeys(t *testing.T) {
	t.Parallel()
	_, c := harness.StartNodeWithRedisClient(t, "--r", "1", "--w", "1")
	c.Want("SET k 1 EX 500; EXPIREAT k 4000000000; EVAL return(redis.call('expiretime','k')) 1 k", ":4000000000")
	c.Want("PERSIST k", ":1")
	for _, request := range []string{"SET lock 1 NX", "INCR k", "HSET h f v", "WATCH k", "EVAL redis.call('del','k') 1 k"} {
		c.Want(request, "-UNSUPPORTED ERR an always-writable key...")
	}
	c.Want("UNWATCH; MULTI; DEL k; EXEC", "-UNSUPPORTED ERR a transaction cannot...")
	c.Want("GETEX k EX 500", `$"1"`)
	c.Want("DEL k lock h", ":1")
}

func TestRedisThroughGatewayWithPrefixAndTLS(t *testing.T) {
	t.Parallel()
	dir, peer, addr := harness.CreateCertificates(t), harness.FreeAddr(t), harness.FreeAddr(t)
	node, direct := harness.StartNodeWithRedisClient(t, "--peer", peer)
	gateway := (&harness.Cluster{T: t}).StartGateway(peer, "--redis", addr, "--prefix", "shop:",
		"--tls-cert", filepath.Join(dir, "node.crt"), "--tls-key", filepath.Join(dir, "node.key"))
	gateway.AwaitLog(t, `"msg":"serving"`)
	roots := x509.NewCertPool()
	if ca, err := os.ReadFile(filepath.Join(dir, "ca.crt")); err != nil || !roots.AppendCertsFromPEM(ca) {
		t.Fatal("failed to load the CA:", err)
	}
	conn, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"})
	if err != nil {
		t.Fatal(err)
	}
	harness.Connect(t, gateway.Process).ExpectServed(t, "set k 0 0 1\r\n1\r\n", "STORED")
	c, long := redistest.New(t, conn), strings.Repeat("x", 248)
	expectRedisReply(t, c, "SET "+long+" v", "+OK")
	expectRedisReply(t, c, "INCR k", ":2")
	expectRedisReply(t, c, "KEYS k*", `*[ $"k" ]`)
	direct.Want("GET shop:k", `$"2"`)
	direct.Want("SET other v; GET shop:"+long, `$"v"`)
	c.Want("FLUSHALL", "-UNSUPPORTED ERR the flush covers no cache...")
	expectRedisReply(t, c, "FLUSHDB", "+OK")
	direct.Want("KEYS *", `*[ $"other" ]`)
	gateway.AwaitLog(t, "flushdb")
	gateway.StopGracefully(t)
	node.StopGracefully(t)
}

func TestRedisGatewayObeysDisabledFlushOfNodes(t *testing.T) {
	t.Parallel()
	peer, addr := harness.FreeAddr(t), harness.FreeAddr(t)
	_, direct := harness.StartNodeWithRedisClient(t, "--peer", peer, "--disable-flush-all")
	gateway := (&harness.Cluster{T: t}).StartGateway(peer, "--redis", addr)
	gateway.AwaitLog(t, `"msg":"serving"`)
	harness.Connect(t, gateway.Process).ExpectServed(t, "set k 0 0 1\r\n1\r\n", "STORED")
	const disabled = "-UNSUPPORTED ERR the flush covers no cache, and --disable-flush-all"
	c := redistest.Dial(t, addr)
	expectRedisReply(t, c, "FLUSHALL", disabled)
	expectRedisReply(t, c, "FLUSHDB", disabled)
	c.Want("SELECT 1", "+OK")
	expectRedisReply(t, c, "FLUSHDB", disabled)
	direct.Want("DBSIZE", ":1")
}

// This is the recipe in docs/FLUSHING.md, for strong and for always-writable keys.
func TestRedisDatabaseAsCache(t *testing.T) {
	t.Parallel()
	for _, quorum := range []string{"2", "1"} {
		node, c := harness.StartNodeWithRedisClient(t, "--disable-flush-all")
		harness.RunUnkaiWithInput(t, "", "namespace", "set", "@redis:1:", "--max-bytes", "10GB", "--evict", "--r", quorum, "--w", quorum, "--yes", "--http", node.HTTPAddr)
		c.Want("SET session v; SELECT 1; MULTI; GET a; MSET a 1 b 2; EXPIRE a 900; GET a; DEL b; EXEC", `*[ $nil +OK :1 $"1" :1 ]`)
		c.Want("FLUSHDB", "+OK")
		c.Want("EXISTS a b", ":0")
		c.Want("SELECT 0; FLUSHDB", "-UNSUPPORTED ERR the flush covers no cache...")
		c.Want("FLUSHALL; GET session", `$"v"`)
	}
}

func TestEmptyRedisDatabaseNeedsNoScanOfTheStore(t *testing.T) {
	t.Parallel()
	const keys = 2000
	node, c := harness.StartNodeWithRedisClient(t, "--redis-non-atomic")
	request := []string{"MSET"}
	for i := range keys {
		request = append(request, fmt.Sprint("k", i), "v")
	}
	c.Pipeline([]string{"SELECT", "2"}, request)
	c.Want("SELECT 0; FLUSHDB; KEYS *", "*[ ]")
	c.Want("SELECT 1; KEYS *", "*[ ]")
	_, metrics := node.HTTPGet(t, "/metrics")
	_, rest, _ := strings.Cut(metrics, `unkai_scanned_records_total{purpose="listing"} `)
	var scanned int
	if _, err := fmt.Sscan(rest, &scanned); err != nil || scanned > keys/2 {
		t.Errorf("the listings read %d records: %v", scanned, err)
	}
	c.Want("FLUSHDB; SET k v; KEYS *", `*[ $"k" ]`)
	c.Want("FLUSHDB; EXISTS k", ":0")
	c.Want("SELECT 2; EXISTS k1", ":1")
}

func TestOperatorSeesRefusedRedisCommands(t *testing.T) {
	t.Parallel()
	node, c := harness.StartNodeWithRedisClient(t)
	c.Want("PUBLISH a b; MSET a 1 b 2", "-CROSSSLOT...")
	(&harness.Member{Process: node}).AwaitLog(t, `"command":"publish"`)
	(&harness.Member{Process: node}).AwaitLog(t, `"command":"mset"`)
	_, metrics := node.HTTPGet(t, "/metrics")
	status := harness.RunUnkaiWithInput(t, "", "status", "--http", node.HTTPAddr)
	for want, text := range map[string]string{
		`unkai_redis_refusals_total{command="mset",reason="crossslot"} 1`: metrics,
		"Redis PUBLISH (unknown_command), 1 time":                         status,
		"--redis-non-atomic": status,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("%q is missing from:\n%.1000s", want, text)
		}
	}
}

// startRedisCluster returns three nodes and the addresses of their Redis ports.
func startRedisCluster(t *testing.T, flags ...string) (c *harness.Cluster, addrs []string) {
	c = &harness.Cluster{T: t}
	for i := range 3 {
		addrs = append(addrs, harness.FreeAddr(t))
		c.Flags = append([]string{"--redis", addrs[i]}, flags...)
		c.GrowTo(i + 1)
	}
	return c, addrs
}
