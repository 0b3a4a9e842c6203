package disk

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/mount"
	"unkai/internal/test/redistest"
)

// A full store serves the requests that remove a part of a record or change its TTLs, although they rewrite it.
func TestFullStoreServesRemovals(t *testing.T) {
	t.Parallel()
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint("memory, ", nodes, " nodes"), func(t *testing.T) {
			t.Parallel()
			c, addr := &harness.Cluster{T: t}, ""
			for i := range nodes {
				addr = harness.FreeAddr(t)
				c.Flags = []string{"--store", "memory", "--memory", "32MiB", "--redis", addr}
				c.GrowTo(i + 1)
			}
			checkRemovals(t, c.Members[0].Process, redistest.Dial(t, addr), func() {})
		})
	}
	t.Run("disk", func(t *testing.T) {
		harness.RequireFullTier(t)
		t.Parallel()
		disk, addr := mount.Tmpfs(t, 128<<20), harness.FreeAddr(t)
		s := harness.NewServerConfig(t, "disk", "--redis", addr)
		s.Dir = filepath.Join(disk, "data")
		node := s.Start(t)
		t.Cleanup(func() { node.Kill(t) })
		client := redistest.Dial(t, addr)
		checkRemovals(t, node, client, func() {
			harness.Eventually(t, "the node rejects all values", func() error {
				mount.Fill(t, disk, filepath.Join(disk, "others"), 0)
				if reply := client.Do("SET", "plain", "v"); !strings.Contains(reply, "store is full") {
					return errors.New(reply)
				}
				return nil
			})
		})
	})
}

// checkRemovals stores groups and collections, calls takeSpace, fills the remaining space, and then removes data.
func checkRemovals(t *testing.T, node *harness.Process, client *redistest.Client, takeSpace func()) {
	harness.RunUnkaiWithInput(t, "", "namespace", "set", "t:", "--hash-tags", "--http", node.HTTPAddr)
	small, large := strings.Repeat("s", 20_000), strings.Repeat("l", 300_000)
	for _, request := range []string{
		"SET plain v",
		"MSET t:{large}a L t:{large}b L t:{large}c L t:{large}d v",
		"HSET hash a L b v",
		"SADD set a b L",
		"RPUSH list a b L",
		"ZADD zset 1 a 2 L",
	} {
		request = strings.ReplaceAll(request, " L", " "+large)
		harness.Eventually(t, "the data is stored", func() error { return harness.SendRedisRequest(t, client, request, "") })
	}
	tags := 0
	var keysInDoubt []string
	addGroup := func() bool {
		tags++
		a, b := fmt.Sprintf("t:{%d}a", tags), fmt.Sprintf("t:{%d}b", tags)
		reply := client.Do("MSET", a, small, b, small)
		if strings.HasPrefix(reply, "-INDOUBT") {
			keysInDoubt = append(keysInDoubt, a, b)
		}
		return reply == "+OK"
	}
	for range 20 {
		addGroup()
	}
	takeSpace()
	for _, step := range [][2]string{
		{"EXPIRE t:{large}a 9000", ":1"},
		{"MULTI; EXPIRE t:{large}b 9000; PERSIST t:{large}a; EXEC", "*[ :1 :1 ]"},
		{"DEL t:{large}d", ":1"},
		{"DEL t:{1}a", ":1"},
		{"EVAL return(redis.call('del',KEYS[1])) 1 t:{2}a", ":1"},
		{"PEXPIREAT t:{3}b 1; STRLEN t:{3}a", ":20000"},
		{"HDEL hash b", ":1"},
		{"SREM set a", ":1"},
		{"LPOP list", `$"a"`},
		{"ZREM zset a", ":1"},
		{"MULTI; EXPIRE hash 9000; HLEN hash; EXEC", "*[ :1 :1 ]"},
		{"PEXPIRE t:{large}c 50", ":1"},
	} {
		for addGroup() {
			if tags > 5000 {
				t.Fatal("the store does not fill up")
			}
		}
		client.Want(step[0], step[1])
	}
	harness.Eventually(t, "a read removes the expired member", func() error {
		if reply := client.Do("EXISTS", "t:{large}a", "t:{large}c"); reply != ":1" {
			return errors.New(reply)
		}
		return nil
	})
	client.Want("KEYS t:{3}*", `*[ $"t:{3}a" ]`)
	harness.RunUnkaiWithInput(t, "", "delete", "--prefix", "t:", "--yes", "--http", node.HTTPAddr)
	remaining := client.Do("KEYS", "t:*")
	for _, key := range keysInDoubt { // A write in doubt may take effect after the delete
		remaining = strings.Replace(remaining, fmt.Sprintf("$%q ", key), "", 1)
	}
	if remaining != "*[ ]" {
		t.Errorf("the keys after the delete are %.300s", remaining)
	}
}
