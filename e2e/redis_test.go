package e2e

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// runUnkaiWithInput runs a command that must succeed, and returns its standard output.
func runUnkaiWithInput(t *testing.T, input string, args ...string) string {
	t.Helper()
	var stderr strings.Builder
	cmd := exec.Command(binaryPath(t), args...)
	cmd.Stdin, cmd.Stderr = strings.NewReader(input), &stderr
	out, err := cmd.Output()
	if err != nil {
		t.Fatalf("%v: %v\n%s%s", args, err, out, &stderr)
	}
	return string(out)
}

func startNodeWithRedisClient(t *testing.T, flags ...string) (*process, *redistest.Client) {
	addr := freeAddr(t)
	node := newServerConfig(t, "disk", append(flags, "--redis", addr)...).start(t)
	return node, redistest.Dial(t, addr)
}

func TestRedisDataSurvivesBackupAndExport(t *testing.T) {
	testenv.SkipIfQuick(t)
	t.Parallel()
	source, c := startNodeWithRedisClient(t)
	key := strings.Repeat("long\xff\n", 100)
	c.Want("SELECT 2; HSET "+key+" a 1 b \xfe", ":2")
	c.Want("PEXPIREAT "+key+" 4000000000000", ":1")
	c.Want("GETEX "+key+" PERSIST", "-WRONGTYPE...")
	dir := filepath.Join(t.TempDir(), "backup")
	runUnkaiWithInput(t, "", "backup", dir, "--http", source.httpAddr)
	lines := runUnkaiWithInput(t, "", "export", "--http", source.httpAddr)
	for _, command := range [][]string{{"restore", dir}, {"import", "json", "-"}} {
		target, c := startNodeWithRedisClient(t)
		runUnkaiWithInput(t, lines, append(command, "--endpoint", target.addr)...)
		c.Want("FLUSHDB; SELECT 2; HGETALL "+key, `*[ $"a" $"1" $"b" $"\xfe" ]`)
		c.Want("EXPIRETIME "+key, ":4000000000")
		c.Want("TYPE "+key, "+hash")
		c.Want("SCAN 0 TYPE hash", `*[ $"0" *[ $"long...`)
		c.Want("FLUSHDB; DBSIZE", ":0")
	}
}

func TestRedisRefusesConditionsOnAlwaysWritableKeys(t *testing.T) {
	t.Parallel()
	_, c := startNodeWithRedisClient(t, "--r", "1", "--w", "1")
	c.Want("SET k 1 EX 500; EXPIREAT k 4000000000; EVAL return(redis.call('expiretime','k')) 1 k", ":4000000000")
	c.Want("PERSIST k", ":1")
	for _, request := range []string{"SET lock 1 NX", "INCR k", "HSET h f v", "WATCH k", "EVAL redis.call('del','k') 1 k"} {
		c.Want(request, "-ERR an always-writable key...")
	}
	c.Want("UNWATCH; MULTI; DEL k; EXEC", "-ERR a transaction cannot...")
	c.Want("GETEX k EX 500", `$"1"`)
	c.Want("DEL k lock h", ":1")
}

func TestRedisThroughGatewayWithPrefixAndTLS(t *testing.T) {
	testenv.SkipIfQuick(t)
	t.Parallel()
	dir, peer, addr := createCertificates(t), freeAddr(t), freeAddr(t)
	node, direct := startNodeWithRedisClient(t, "--peer", peer)
	gateway := (&cluster{t: t}).startGateway(peer, "--redis", addr, "--prefix", "shop:",
		"--tls-cert", filepath.Join(dir, "node.crt"), "--tls-key", filepath.Join(dir, "node.key"))
	gateway.awaitLog(t, `"msg":"serving"`)
	roots := x509.NewCertPool()
	if ca, err := os.ReadFile(filepath.Join(dir, "ca.crt")); err != nil || !roots.AppendCertsFromPEM(ca) {
		t.Fatal("failed to load the CA:", err)
	}
	conn, err := tls.Dial("tcp", addr, &tls.Config{RootCAs: roots, ServerName: "127.0.0.1"})
	if err != nil {
		t.Fatal(err)
	}
	connect(t, gateway.process).expectWithRetry(t, "set k 0 0 1\r\n1\r\n", "STORED")
	c, long := redistest.New(t, conn), strings.Repeat("x", 248)
	c.Want("SET "+long+" v; INCR k; KEYS k*", `*[ $"k" ]`)
	direct.Want("SET other v; MGET shop:k shop:"+long, `*[ $"2" $"v" ]`)
	c.Want("FLUSHALL", "-ERR not applied...")
	c.Want("FLUSHDB", "+OK")
	direct.Want("KEYS *", `*[ $"other" ]`)
	gateway.awaitLog(t, "flushdb")
	gateway.stopGracefully(t)
	node.stopGracefully(t)
}

func TestRedisGatewayObeysDisabledFlushOfNodes(t *testing.T) {
	t.Parallel()
	peer, addr := freeAddr(t), freeAddr(t)
	_, direct := startNodeWithRedisClient(t, "--peer", peer, "--disable-flush-all")
	gateway := (&cluster{t: t}).startGateway(peer, "--redis", addr)
	gateway.awaitLog(t, `"msg":"serving"`)
	connect(t, gateway.process).expectWithRetry(t, "set k 0 0 1\r\n1\r\n", "STORED")
	for _, request := range []string{"FLUSHALL", "FLUSHDB", "SELECT 1; FLUSHDB"} {
		redistest.Dial(t, addr).Want(request, "-ERR FLUSHDB and FLUSHALL are disabled...")
	}
	direct.Want("DBSIZE", ":1")
}

// The Redis port of an upgraded node works while older nodes coordinate its keys.
func TestRedisBesidePreviousRelease(t *testing.T) {
	testenv.SkipIfQuick(t)
	forEachRelease(t, releases[len(releases)-1:], func(t *testing.T, old string) {
		c, first := startSingleNode(t, old)
		addrs := []string{freeAddr(t), freeAddr(t)}
		for i, addr := range addrs {
			c.flags = []string{"--redis", addr}
			c.growTo(2 + i)
		}
		const keys, increments = 12, 10
		var clients sync.WaitGroup
		for i, addr := range addrs {
			c.members[1+i].awaitServing(t)
			client := redistest.Dial(t, addr)
			clients.Go(func() {
				for i := range keys * increments {
					client.Want(fmt.Sprint("INCR k", i/increments), ":...")
					client.Want(fmt.Sprint("EXPIRE k", i/increments, " 9000"), ":1")
				}
			})
		}
		clients.Wait()
		conn := connect(t, first.process)
		for i := range keys {
			conn.expectReply(t, fmt.Sprintf("incr k%d 0\r\n", i), fmt.Sprint(2*increments))
		}
	})
}
