package migration

import (
	"regexp"
	"strconv"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
)

func TestRepeatedFollowKeepsOnlyOtherApplications(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTarget(t)
	from.Want("MSET sess:1 a sess:2 b", "+OK")
	to.Want("SET blog:1 1; SET wiki:1 1", "+OK")
	flags := from.confirm(t, "--keep-extra=blog:", "--keep-extra=wiki:")
	startFollower(t, from.addr, to, flags...).await(t, "caught up").Kill(t)
	from.Want("DEL sess:1", ":1")
	f := startFollower(t, from.addr, to, flags...).await(t, "caught up")
	to.Want("SET blog:2 2", "+OK")
	f.cutOver(t, 0, "left alone 3 keys with the prefixes of --keep-extra")
	to.Want("MGET sess:1 sess:2 blog:1 blog:2 wiki:1", `*[ $nil $"b" $"1" $"2" $"1" ]`)

	// A later run could not distinguish a copy with such a prefix from another application's key.
	from.Want("MSET blog:1 mine blog:3 mine", "+OK")
	f = startFollower(t, from.addr, to, flags...).await(t, "caught up")
	f.cutOver(t, 1, `"blog:3"`, "a prefix of --keep-extra")
	to.Want("MGET blog:1 blog:3", `*[ $"1" $nil ]`)

	to.run(t, 2, "import redis --follow --keep-extra blog: --keep-extra= "+from.addr, "the value is empty")
	to.run(t, 2, "import redis --keep-extra blog: "+from.addr, "requires --follow")
}

// startTargetWithNamespace returns a cluster of one node in which the prefix t: has the given settings.
func startTargetWithNamespace(t *testing.T, settings ...string) *target {
	c := &harness.Cluster{T: t}
	c.GrowTo(1)
	c.ChangeCluster(c.Members[0], append([]string{"namespace", "set", "--yes", "t:"}, settings...)...)
	to := &target{addr: harness.FreeAddr(t)}
	gateway := c.StartGateway(c.Members[0].Peer, "--redis", to.addr)
	c.AwaitReady(gateway)
	to.node, to.Client = gateway.Process, redistest.Dial(t, to.addr)
	return to
}

func TestCutoverCopiesKeysWithShortenedTTLsAgain(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTargetWithNamespace(t, "--max-ttl", "10s")
	from.Want("SET t:permanent 1; SET t:long 2 EX 9000; SET other 3", "+OK")
	f := startFollower(t, from.addr, to).await(t, "caught up")
	awaitReply(t, to.addr, "EXISTS t:permanent t:long", ":0")
	f.cutOver(t, 0, "--max-ttl")
	to.Want("MGET t:permanent t:long other", `*[ $"1" $"2" $"3" ]`)
}

func TestCutoverFailsIfItOutlastsAShortenedTTL(t *testing.T) {
	t.Parallel()
	from, to := startRedis(t), startTargetWithNamespace(t, "--max-ttl", "1s")
	from.Want("SET t:permanent 1", "+OK")
	f := startFollower(t, from.addr, to).await(t, "caught up")
	expectPhrases(t, f.Output.String(), `Warning: "t:permanent" expires`, "the cutover would fail")
	f.cutOver(t, 1, `redis: "t:permanent" expires`, "--max-ttl")
}

func TestCutoverCountsEvictedKeys(t *testing.T) {
	t.Parallel()
	const keys = 300
	from, to := startRedis(t), startTargetWithNamespace(t, "--max-bytes", "1MB", "--evict")
	f := startFollower(t, from.addr, to).await(t, "caught up")
	for i := range keys { // One key at a time, so that the cache rejects none
		key := "t:" + strconv.Itoa(i)
		from.Want("SETRANGE "+key+" 4999 x", ":5000")
		if i%10 == 9 {
			awaitReply(t, to.addr, "EXISTS "+key, ":1")
		}
	}
	f.await(t, "Warning: the caches of Unkai have evicted").cutOver(t, 1, "All other keys are equal")
	match := regexp.MustCompile(`(?s).*evicted (\d+) keys`).FindStringSubmatch(f.Output.String())
	if match == nil {
		t.Fatalf("the output lacks the number of evicted keys:\n%s", f.Output)
	}
	// The cache can evict further keys after the comparison.
	missing := keys - len(parseStrings(to.Do("KEYS", "t:*")))
	if evicted, _ := strconv.Atoi(match[1]); evicted == 0 || evicted > missing {
		t.Errorf("%d keys are reported as evicted, and %d are missing", evicted, missing)
	}
}
