package redis

import (
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestMemcachedCannotEditOtherTypes(t *testing.T) {
	t.Parallel()
	c, node, site := startFlushCluster(t)
	c.MustRunCLI(node, "namespace", "set", "tagged:", "--hash-tags")
	// The encoding of this member is a line feed and ten digits, which memcached reads as a number.
	const member = "1234567890"
	for _, key := range []string{"plain", "tagged:{a}"} {
		for create, check := range map[string]string{
			"HSET KEY " + member + " v": "HEXISTS KEY " + member,
			"RPUSH KEY " + member:       "LREM KEY 0 " + member,
			"SADD KEY " + member:        "SISMEMBER KEY " + member,
			"ZADD KEY 1 " + member:      "ZREM KEY " + member,
		} {
			site.redis.Want(strings.ReplaceAll("DEL KEY; "+create, "KEY", key), ":1")
			for _, edit := range []string{
				"append KEY 0 0 1\r\nx", "prepend KEY 0 0 1\r\nx", "ms KEY 1 MA\r\nx", "ms KEY 1 MP q\r\nx",
				"incr KEY 1", "decr KEY 1", "ma KEY",
			} {
				reply := site.memcached.MustRequest(t, strings.ReplaceAll(edit, "KEY", key)+"\r\n")
				if !strings.HasPrefix(reply, "CLIENT_ERROR") {
					t.Errorf("%s, and then %q: got %q", create, edit, reply)
				}
			}
			site.redis.Want(strings.ReplaceAll(check, "KEY", key), ":1")
		}
	}
	harness.Connect(t, node.Process).ExpectReply(t, "set plain 0 0 1\r\nx\r\n", "STORED")
}

func TestOversizedSetRemovesCachedValue(t *testing.T) {
	t.Parallel()
	// The parser discards the larger value as it arrives, and passes the smaller one on.
	for _, size := range []int{2 << 10, 3 << 20} {
		c, node, direct := startFlushCluster(t, "--max-value", "1KiB")
		c.MustRunCLI(node, "namespace", "set", "cache:", "--evict", "--max-bytes", "1GB", "--yes")
		gateway := startFlushGateway(t, c, "--prefix", "cache:", "--max-value", "1KiB")
		for request, isRemoved := range map[string]bool{
			"SET KEY BIG": true, "SET KEY BIG EX 60": true, "SET KEY BIG XX GET": true, "SETEX KEY 60 BIG": true,
			"PSETEX KEY 60000 BIG": true, "GETSET KEY BIG": true, "MSET other BIG KEY v": true,
			"MULTI; SET KEY BIG; EXEC":                                                             true,
			"EVAL return(redis.call('set',KEYS[1],ARGV[1])) 1 KEY BIG":                             true,
			"EVAL return(redis.pcall('setex',KEYS[1],60,string.rep('x',2000))) 1 KEY":              true,
			"EVAL redis.call('set',KEYS[1],string.rep('x',2000)) 1 KEY":                            true,
			"EVAL redis.call('del',KEYS[2])redis.call('set',KEYS[1],string.rep('x',2000)) 2 KEY o": true,
			"EVAL return(redis.call('append',KEYS[1],string.rep('x',2000))) 1 KEY":                 false,

			"SET KEY BIG EX 60 NX": false, "SETNX KEY BIG": false, "APPEND KEY BIG": false,
		} {
			for _, test := range []struct {
				site      flushSite
				key       string
				isRemoved bool
			}{{direct, "cache:k", isRemoved}, {gateway, "k", isRemoved}, {direct, "durable", false}} {
				pipeline := "SET KEY old; " + request + "; GET KEY"
				pipeline = strings.NewReplacer("KEYS", "KEYS", "KEY", test.key, "BIG",
					strings.Repeat("x", size)).Replace(pipeline)
				replies := test.site.redis.Send(pipeline)
				last := len(replies) - 1
				if !strings.HasPrefix(replies[last-1], "-") || (replies[last] == "$nil") != test.isRemoved {
					t.Errorf("%s with %d bytes and the key %s: got %.100q", request, size, test.key, replies)
				}
			}
		}
	}
}

func TestOversizedScriptRemovesCachedMember(t *testing.T) {
	t.Parallel()
	c, node, direct := startFlushCluster(t, "--max-value", "1KiB")
	c.MustRunCLI(node, "namespace", "set", "cache:", "--evict", "--max-bytes", "1GB", "--hash-tags", "--yes")
	for _, size := range []string{"900", "2000"} { // The first exceeds only the group's limit
		direct.redis.Want("SET cache:{g}a old; SET cache:{g}b "+strings.Repeat("x", 500), "+OK")
		script := "EVAL return(redis.call('set',KEYS[1],string.rep('x'," + size + "))) 1 cache:{g}a"
		replies := direct.redis.Send(script + "; EXISTS cache:{g}a; EXISTS cache:{g}b")
		if !strings.HasPrefix(replies[0], "-") || replies[1] != ":0" || replies[2] != ":1" {
			t.Errorf("with %s bytes: got %q", size, replies)
		}
	}
}

func TestPatternsAndLongKeys(t *testing.T) {
	t.Parallel()
	c, _, direct := startFlushCluster(t)
	long := "page:" + strings.Repeat("x", 288) + ":user:7"
	const found, missed, refused = "found", "missed", "refused"
	for _, site := range []flushSite{direct, startFlushGateway(t, c, "--prefix", "shop:")} {
		site.redis.Want("HELLO 2; SELECT 1; SET "+long+" v", "+OK")
		for pattern, want := range map[string]string{
			long: found, "*": found, "page:*": found, "*ge:xx*": found, long[:100] + "*": found,
			long + "8": missed, "other:*": missed, "page:?": missed, "[^p]*:user:7": missed,
			"*:user:7": refused, "page:*:user:*": refused, long[:240] + "*": refused, long[:299] + "?": refused,
		} {
			for _, request := range []string{"KEYS ", "SCAN 0 MATCH "} {
				reply := site.redis.Send(request + pattern)[0]
				got := missed
				if strings.HasPrefix(reply, "-") {
					got = refused
				} else if strings.Contains(reply, "page:") {
					got = found
				}
				if got != want || (pattern == long && !strings.Contains(reply, long)) {
					t.Errorf("%s%.20s (%d bytes): got %.80s, want: %s", request, pattern, len(pattern), reply, want)
				}
			}
		}
		site.redis.Want("DEL "+long, ":1")
	}
}
