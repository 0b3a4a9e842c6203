package redis

import (
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

func TestMemcachedCannotEditOtherTypes(t *testing.T) {
	testenv.SkipIfShort(t)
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
