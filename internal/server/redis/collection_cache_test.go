package redis

import (
	"fmt"
	"strings"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/rediskey"
	"unkai/internal/test/peertest"
	"unkai/internal/test/testenv"
)

// enableVersions makes gets return versions and omit known values, as a coordinator does. It counts the values that
// they return.
func (s *testServer) enableVersions() (loads *int) {
	loads = new(int)
	s.setIntercept(func(op *kv.Op) *kv.Result {
		res := s.apply(op)
		if op.Kind != kv.Get || res.Status != kv.OK {
			return res
		}
		res.Ballot, res.Epoch = kv.Ballot(res.Item.CAS), 1
		if res.HasKnownValue = op.KnownBallot == res.Ballot; res.HasKnownValue {
			res.Item.Value = nil
		} else {
			*loads++
		}
		return res
	})
	return loads
}

// repeatMembers returns n copies of a format, in which each %[1]d is the copy's number.
func repeatMembers(format string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format, i)
	}
	return text.String()
}

func TestReadsOfUnchangedCollectionLoadItTwice(t *testing.T) {
	for _, tc := range []struct{ create, member, read, reply, edit, editedReply string }{
		{"HSET k", " f%[1]d v%[1]d", "HGET k f7", `$"v7"`, "HSET k f7 new", `$"new"`},
		{"SADD k", " m%d", "SMISMEMBER k m7 x", "*[ :1 :0 ]", "SREM k m7", "*[ :0 :0 ]"},
		{"ZADD k", " %[1]d m%[1]d", "ZRANK k m7", ":7", "ZREM k m0", ":6"},
		{"RPUSH k", " m%d", "LINDEX k 7", `$"m7"`, "DEL k", "$nil"},
	} {
		s := newTestServer(t).enablePrograms()
		loads, c := s.enableVersions(), s.pipe()
		c.Want(tc.create+repeatMembers(tc.member, 1000), ":1000")
		for range 5 {
			c.Want(tc.read, tc.reply)
		}
		if c.Want("STRLEN k", "-WRONGTYPE..."); *loads != 2 {
			t.Errorf("%s loaded the value %d times", tc.read, *loads)
		}
		c.Want(tc.edit+"; "+tc.read, tc.editedReply)
	}
}

// Replicas that are all restored from snapshots can give a new value an old version.
func TestRestartedReplicasInvalidateCachedCollections(t *testing.T) {
	s := newTestServer(t).enablePrograms()
	s.enableVersions()
	c, fields := s.pipe(), repeatMembers(" f%[1]d v%[1]d", 1000)
	c.Want("HSET k f old"+fields+"; HGET k f", `$"old"`)
	c.Want("HGET k f", `$"old"`)
	item := s.items["k"]
	item.Value = []byte(strings.Replace(string(item.Value), "old", "new", 1))
	s.items["k"] = item
	s.server.Network = peertest.New(peertest.Node{BootID: 2}, 1)
	c.Want("HGET k f", `$"new"`)
}

func TestCollectionCacheKeepsItsLimit(t *testing.T) {
	const accountSize = 4 << 20
	s := newTestServer(t, withMemory(accountSize)).enablePrograms()
	s.enableVersions()
	c, members := s.pipe(), repeatMembers(" m%d", 2000)
	for i := range 40 {
		c.Want(fmt.Sprint("SADD k", i, members), ":2000")
		c.Want(fmt.Sprint("SCARD k", i), ":2000")
		c.Want(fmt.Sprint("SCARD k", i), ":2000")
	}
	total := 0
	for _, e := range s.server.collections.byKey {
		total += e.bytes
	}
	if limit := accountSize / cacheDivisor; total != s.server.collections.bytes || total > limit || total < limit/2 {
		t.Errorf("the cache holds %d bytes and counts %d, with a limit of %d", total, s.server.collections.bytes, limit)
	}
}

func TestReplacedCollectionCountsWhileItIsInUse(t *testing.T) {
	decoded, err := rediskey.DecodeCollection(rediskey.ListFlags, rediskey.AppendMembers(nil, make([]byte, 6000)))
	if err != nil {
		t.Fatal(err)
	}
	cache := newCollectionCache(10_000 * cacheDivisor)
	cache.put("k", &cachedCollection{decoded: &decoded})
	used := cache.acquire([]byte("k"))
	if cache.put("k", &cachedCollection{decoded: &decoded}); len(cache.byKey) > 0 {
		t.Error("the cache exceeds its limit")
	}
	used.release()
	if cache.put("k", &cachedCollection{decoded: &decoded}); len(cache.byKey) == 0 || len(cache.retired) > 0 {
		t.Error("the released entry still counts")
	}
}

// A transaction builds its replies, whereas a single read encodes the members as it sends them.
func TestLongRepliesAreTheSameInsideAndOutsideTransactions(t *testing.T) {
	testenv.SkipIfShort(t)
	for _, protocol := range []string{"2", "3"} {
		c := newTestServer(t, withMemory(4<<20)).enablePrograms().dial()
		c.Do("HELLO", protocol)
		c.Want("HSET h"+repeatMembers(" f%[1]d v%[1]d", 200)+"; SADD s"+repeatMembers(" m%d", 200), ":200")
		c.Want("ZADD z"+repeatMembers(" %[1]d.5 m%[1]d", 200)+"; RPUSH l"+repeatMembers(" m%d", 200), ":200")
		for _, read := range []string{
			"HGETALL h", "HKEYS h", "HVALS h", "SMEMBERS s", "LRANGE l 1 -2",
			"ZREVRANGE z 0 -1 WITHSCORES", "SSCAN s 0",
		} {
			c.Want("MULTI; "+read+"; EXEC", "*[ "+c.Do(strings.Fields(read)...)+" ]")
		}
		c.Want("RPUSH long"+strings.Repeat(" x", 20_000), ":20000")
		for range 9 {
			c.Do(strings.Fields("RPUSH long" + strings.Repeat(" x", 20_000))...)
		}
		c.Want("LRANGE long 0 -1", `*[ $"x" $"x"...`) // Built elements would exceed the account
	}
}
