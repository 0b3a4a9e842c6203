package redis

import (
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

// transferScript moves ARGV[1] from its first key to its second, and returns both balances.
const transferScript = "EVAL return({redis.call('decrby',KEYS[1],ARGV[1]),redis.call('incrby',KEYS[2],ARGV[1])}) 2 "

// expectListed checks the keys that 'unkai keys' prints, in any order.
func expectListed(c *harness.Cluster, node *harness.Member, prefix string, want ...string) {
	c.T.Helper()
	got := strings.Fields(harness.RunUnkaiWithInput(c.T.(*testing.T), "", "keys", prefix, "--http", node.HTTPAddr))
	slices.Sort(got)
	if !slices.Equal(got, want) {
		c.T.Errorf("keys with the prefix %q: got %q, want %q", prefix, got, want)
	}
}

func TestHashTagsInCluster(t *testing.T) {
	t.Parallel()
	c, addrs := startRedisCluster(t, "--max-value", "64KiB")
	first := c.Members[0]
	gatewayAddr := harness.FreeAddr(t)
	gateway := c.StartGateway(first.Peer, "--redis", gatewayAddr, "--prefix", "g:")
	gateway.AwaitLog(t, `"msg":"serving"`)
	client, viaGateway, memcached := redistest.Dial(t, addrs[1]), redistest.Dial(t, gatewayAddr), harness.Connect(t, c.Members[2].Process)

	expectRedisReply(t, client, "SET g:{t}a old", "+OK")
	client.Want(transferScript+"g:{u}a g:{u}b 1", "-CROSSSLOT...")
	c.ExpectRejection(first, "at least 1 keys", "namespace", "set", "g:", "--hash-tags")
	expectRedisReply(t, client, "DEL g:{t}a", ":1")
	c.MustRunCLI(first, "namespace", "set", "g:", "--hash-tags")
	harness.Eventually(t, "the gateway knows the setting", func() error {
		if got := viaGateway.Send(transferScript + "t {t}b 0")[0]; got[0] != '*' {
			return fmt.Errorf("got %s", got)
		}
		return nil
	})

	// Concurrent transfers through every port keep the sum.
	var clients sync.WaitGroup
	for _, addr := range append(addrs, gatewayAddr) {
		conn, request := redistest.Dial(t, addr), transferScript+"g:{t}a g:{t}b 1"
		if addr == gatewayAddr {
			request = transferScript + "{t}a {t}b 1"
		}
		clients.Go(func() {
			for range 25 {
				var from, to int
				got := conn.Send(request)[0]
				if _, err := fmt.Sscanf(got, "*[ :%d :%d ]", &from, &to); err != nil || from+to != 0 {
					t.Errorf("got %s", got)
				}
			}
		})
	}
	clients.Wait()
	viaGateway.Want("MGET {t}a {t}b t", `*[ $"-100" $"100" $"0" ]`)

	// The members are ordinary keys to the other protocols and the tools.
	memcached.ExpectReply(t, "incr g:{t}b 1\r\n", "101")
	memcached.ExpectReply(t, "add g:{t}a 0 0 1\r\nx\r\n", "NOT_STORED")
	memcached.ExpectReply(t, "set g:x{t} 0 0 1\r\nx\r\n", "STORED")
	memcached.ExpectReply(t, "touch g:x{t} 9000\r\n", "TOUCHED")
	client.Want("TTL g:{t}a", ":-1")
	if got := c.MustRunCLI(first, "get", "g:{t}b"); strings.TrimSpace(got) != "101" {
		t.Errorf("unkai get printed %q", got)
	}
	if code, body := first.HTTPGet(t, "/v1/keys/g:%20%7Bt%7D"); code != http.StatusNotFound {
		t.Errorf("the group's name is a key: %d %q", code, body)
	}
	c.AwaitCLIOutput(first, `in the group "g: {t}"`, "locate", "g:{t}b")
	c.AwaitCLIOutput(first, "3 bytes", "explain", "g:{t}b")
	expectListed(c, first, "g", "g:t", "g:x{t}", "g:{t}a", "g:{t}b")
	expectListed(c, first, "g:{t}", "g:{t}a", "g:{t}b")
	viaGateway.Want("KEYS x*", `*[ $"x{t}" ]`)
	client.Want("DBSIZE", ":4")

	// A longer namespace needs only its own keys to be absent.
	c.ExpectRejection(first, "at least 1 keys", "namespace", "set", "g:x", "--max-ttl", "1h")
	c.MustRunCLI(first, "delete", "--prefix", "g:x", "--yes")
	c.MustRunCLI(first, "namespace", "set", "g:x", "--max-ttl", "1h", "--hash-tags")
	client.Want("MSET g:x{t}1 1 g:x{t}2 2", "+OK")
	client.Want("TTL g:x{t}2", ":3...")
	client.Want("MSET g:x{t}1 1 g:{t}a 2", "-CROSSSLOT...")
	c.ExpectRejection(first, "an index cannot cover", "index", "add", "g:", "user")

	// A group warns before it is full, and then rejects growth.
	client.Want("SETRANGE g:{t}large 55000 x", ":55001")
	c.AwaitCLIOutput(first, "the keys of one hash tag", "nodes")
	value := strings.Repeat("v", 20_000)
	client.Want("SET g:{t}more "+value, "-UNSUPPORTED ERR not applied: the keys with this hash tag...")
	memcached.ExpectReply(t, "set g:{t}more 0 0 20000\r\n"+value+"\r\n",
		"SERVER_ERROR not applied: the keys with this hash tag would exceed --max-value together")
	c.ExpectRejection(first, "would exceed --max-value together", "set", "g:{t}more", value)

	expectRedisReply(t, viaGateway, "FLUSHDB", "+OK")
	client.Want("DBSIZE", ":0")
	c.MustRunCLI(first, "namespace", "remove", "g:x")
	c.MustRunCLI(first, "namespace", "set", "g:", "--hash-tags=false")
	client.Want("SET g:{t}a plain; KEYS *", `*[ $"g:{t}a" ]`)
}

func TestHashTagsListingAndFlushes(t *testing.T) {
	t.Parallel()
	node, client := harness.StartNodeWithRedisClient(t, "--flush-prefix", "@redis:1:cache:")
	harness.RunUnkaiWithInput(t, "", "namespace", "set", "", "--hash-tags", "--http", node.HTTPAddr)
	want := map[string]bool{}
	client.Want("SET other:{0} 1; SELECT 1", "+OK")
	for tag := range 150 {
		request := []string{"MSET"}
		for _, kind := range []string{"cache", "lock", "session"} {
			key := fmt.Sprintf("%s:{%d}", kind, tag)
			request = append(request, key, "v")
			want[key] = true
		}
		client.Want(strings.Join(request, " "), "+OK")
	}
	client.Want("SET gone:{0} v PXAT 1", "+OK")
	for cursor, isFirst := "0", true; isFirst || cursor != "0"; isFirst = false {
		words := strings.Split(client.Do("SCAN", cursor), `"`)
		cursor = words[1]
		for i := 3; i < len(words); i += 2 {
			if !want[words[i]] {
				t.Errorf("SCAN returned %q twice, or although it does not exist", words[i])
			}
			delete(want, words[i])
		}
	}
	if len(want) > 0 {
		t.Errorf("SCAN missed %d keys", len(want))
	}
	client.Want("KEYS lock:{7}", `*[ $"lock:{7}" ]`)
	client.Want("FLUSHDB; DBSIZE", ":300") // The flush covers one key of each group
	client.Want("SELECT 0; KEYS *", `*[ $"other:{0}" ]`)
}

// An application ignores a failed write to its cache, so the old value would stay outdated.
func TestHashTagsRejectedSetRemovesOnlyCachedValue(t *testing.T) {
	t.Parallel()
	node, client := harness.StartNodeWithRedisClient(t, "--max-value", "64KiB")
	for _, args := range [][]string{{"durable:"}, {"cache:", "--evict"}} {
		harness.RunUnkaiWithInput(t, "", slices.Concat([]string{"namespace", "set", "--hash-tags", "--max-bytes", "1GB", "--http", node.HTTPAddr}, args)...)
	}
	value := strings.Repeat("v", 40_000)
	for prefix, want := range map[string]string{"durable:": ":1", "cache:": ":0"} {
		client.Want("MSET "+prefix+"{t}a old "+prefix+"{t}b "+value, "+OK")
		client.Want("SET "+prefix+"{t}a "+value, "-UNSUPPORTED ERR not applied: the keys with this hash tag...")
		client.Want("EXISTS "+prefix+"{t}a", want)
		client.Want("STRLEN "+prefix+"{t}b", ":40000")
	}

	// The removal spares a value that a later command of the pipeline has stored.
	client.Want("SET cache:{t}a "+value+"; SET cache:{t}a added NX", "+OK")
	client.Want("GET cache:{t}a", `$"added"`)
}

func TestHashTagsWithNamespaceLimits(t *testing.T) {
	t.Parallel()
	node, client := harness.StartNodeWithRedisClient(t)
	for _, args := range [][]string{{"full:"}, {"cache:", "--evict"}} {
		harness.RunUnkaiWithInput(t, "", slices.Concat([]string{"namespace", "set", "--hash-tags", "--max-bytes", "200KB", "--http", node.HTTPAddr}, args)...)
	}
	value := strings.Repeat("v", 1000)
	write := func(prefix string, tag int) string {
		return client.Do("MSET", fmt.Sprintf("%s{%d}a", prefix, tag), value, fmt.Sprintf("%s{%d}b", prefix, tag), value)
	}
	tags := 0
	harness.Eventually(t, "the namespace is full", func() error {
		for range 100 {
			tags++
			if reply := write("full:", tags); reply != "+OK" {
				return nil
			}
		}
		return errors.New("all writes have succeeded")
	})
	client.Want(fmt.Sprintf("EXISTS full:{%d}a full:{%[1]d}b", tags), ":0")
	client.Want("SET full:{1}c "+value+value+value, "-NOTAPPLIED...")
	client.Want("DEL full:{1}a", ":1")

	// Eviction removes whole groups.
	for tag := range 300 {
		harness.Eventually(t, "the cache has space", func() error {
			if reply := write("cache:", tag); reply != "+OK" {
				return errors.New(reply)
			}
			return nil
		})
	}
	counts := map[string]int{}
	for tag := range 300 {
		counts[client.Do("EXISTS", fmt.Sprintf("cache:{%d}a", tag), fmt.Sprintf("cache:{%d}b", tag))]++
	}
	if counts[":0"] == 0 || counts[":2"] == 0 || len(counts) != 2 {
		t.Errorf("groups by their number of keys: %v", counts)
	}
}

// A write that overlaps a change of the setting either fails, or can be read afterwards.
func TestHashTagsChangeLosesNoWrite(t *testing.T) {
	t.Parallel()
	c, addrs := startRedisCluster(t)
	first, gatewayAddr := c.Members[0], harness.FreeAddr(t)
	c.StartGateway(first.Peer, "--redis", gatewayAddr).AwaitLog(t, `"msg":"serving"`)
	writer, reader := redistest.Dial(t, gatewayAddr), redistest.Dial(t, addrs[2])
	c.MustRunCLI(first, "namespace", "set", "outer:", "--hash-tags")
	expectRedisReply(t, reader, "SET outer:{t} stays", "+OK")
	for i := range 12 {
		prefix := fmt.Sprintf([]string{"new%d:", "outer:%d:"}[i%2], i)
		var change sync.WaitGroup
		var changeErr error // The write can make the change fail
		change.Go(func() { _, changeErr = c.RunCLI(first, "namespace", "set", prefix, "--hash-tags") })
		harness.Pause(time.Duration(i) * 20 * time.Millisecond)
		reply := writer.Do("SET", prefix+"{t}", "v")
		change.Wait()
		if changeErr != nil { // Only a successful command waits until all nodes know its outcome
			c.AwaitReady(c.Members[2])
		}
		want := map[bool]string{true: `$"v"`, false: "$nil"}[reply == "+OK"]
		if !strings.HasPrefix(reply, "-INDOUBT") {
			expectRedisReply(t, reader, "GET "+prefix+"{t}", want)
		}
	}
	reader.Want("GET outer:{t}", `$"stays"`)
}

func TestHashTagsImportFromRedis(t *testing.T) {
	t.Parallel()
	source := testenv.StartRedis(t)
	redistest.Dial(t, source).Want("SELECT 1; HSET name rate 5; SET {name}:value 3 EX 9000; ZADD {name}:permits 1 a", ":1")
	node, client := harness.StartNodeWithRedisClient(t)
	harness.RunUnkaiWithInput(t, "", "namespace", "set", "@redis:1:", "--hash-tags", "--http", node.HTTPAddr)
	harness.RunUnkaiWithInput(t, "", "import", "redis", source, "--endpoint", node.Addr)
	client.Want("SELECT 1; MULTI; HGET name rate; TTL name; DECR {name}:value; ZCARD {name}:permits; EXEC", `*[ $"5" :-1 :2 :1 ]`)
	client.Want("PERSIST {name}:value", ":1")
}

func TestHashTagsInBackups(t *testing.T) {
	t.Parallel()
	addr := harness.FreeAddr(t)
	c := &harness.Cluster{T: t, Flags: []string{"--redis", addr, "--buckets", "16"}}
	c.GrowTo(1)
	source, client := c.Members[0], redistest.Dial(t, addr)
	expectRedisReply(t, client, "SET g:{t}a old", "+OK")
	client.Want("DEL g:{t}a", ":1")
	c.MustRunCLI(source, "namespace", "set", "g:", "--hash-tags")
	client.Want("MSET g:{t}a 1 g:{t}deleted 1; SET g:{gone} 1; RPUSH g:x{t} m; EXPIREAT g:x{t} 4000000000", ":1")
	dir := filepath.Join(t.TempDir(), "backup")
	c.MustRunCLI(source, "backup", dir)
	client.Want("INCR g:{t}a; DEL g:{t}deleted g:{gone}", ":2")
	c.MustRunCLI(source, "backup", dir, "--allow-shrink") // Two of the three keys without a TTL are gone
	online := harness.RunUnkaiWithInput(t, "", "export", "g:", "--http", source.HTTPAddr)
	source.StopGracefully(t)
	offline := harness.RunUnkaiWithInput(t, "", "export", "g:{", "--data", source.Dir)

	for _, test := range []struct {
		input   string
		command []string
		list    string // The reply to LRANGE
		mset    string // The reply to a command that needs the setting
	}{
		{"", []string{"restore", dir, "--prefix", "g:"}, `*[ $"m" ]`, "+OK"},
		{"", []string{"restore", dir, "--prefix", "g:{"}, "*[ ]", "+OK"},
		{online, []string{"import", "json", "-"}, `*[ $"m" ]`, "-CROSSSLOT..."},
		{offline, []string{"import", "json", "-"}, "*[ ]", "-CROSSSLOT..."},
	} {
		target, client := harness.StartNodeWithRedisClient(t)
		command := slices.Concat(test.command, []string{"--endpoint", target.Addr})
		if command[0] == "restore" {
			command = append(command, "--http", target.HTTPAddr)
		}
		harness.RunUnkaiWithInput(t, test.input, command...)
		client.Want("MGET g:{t}a g:{t}deleted g:{gone}", `*[ $"2" $nil $nil ]`)
		client.Want("LRANGE g:x{t} 0 -1", test.list)
		if test.list != "*[ ]" {
			client.Want("EXPIRETIME g:x{t}", ":4000000000")
		}
		client.Want("MSET g:{t}a 1 g:{t}b 1", test.mset)
		target.StopGracefully(t)
	}
}

func TestLibrariesForHashTags(t *testing.T) {
	harness.RequireFullTier(t)
	t.Parallel()
	run := func(t *testing.T, program, file string) {
		t.Run("redis", func(t *testing.T) {
			p := &harness.Process{Name: "redis", Addr: testenv.StartRedis(t)}
			host, port := p.HostPort(t)
			harness.RunClient(t, p, program, filepath.Join("testdata/libraries", file), host, port)
		})
		t.Run("unkai", func(t *testing.T) {
			c, addrs := startRedisCluster(t)
			c.MustRunCLI(c.Members[0], "namespace", "set", "@redis:1:", "--hash-tags")
			p := &harness.Process{Name: "unkai", Addr: addrs[1]}
			host, port := p.HostPort(t)
			harness.RunClient(t, p, program, filepath.Join("testdata/libraries", file), host, port)
		})
	}
	t.Run("limits", func(t *testing.T) { run(t, requireCurrentPython(t), "hash_tags.py") })
	t.Run("NestJS", func(t *testing.T) {
		program := testenv.RequireProgram(t, "node", "nodejs")
		harness.UseGlobalNodeModules(t)
		if out, err := exec.Command(program, "-e", "require.resolve('@nest-lab/throttler-storage-redis')").CombinedOutput(); err != nil {
			testenv.SkipOrFailInCI(t, "a library is missing (.ci/run full tools): %s", out)
		}
		run(t, program, "hash_tags.js")
	})
}
