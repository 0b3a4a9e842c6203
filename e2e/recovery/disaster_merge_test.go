package recovery

import (
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
)

// recoverFromStaleNode runs write while the last of three nodes is down, takes a backup, and loses the
// other nodes. The survivor restarts with flags.
func (c disasterCluster) recoverFromStaleNode(write func(), flags ...string) (survivor *harness.Member, backup string) {
	survivor, backup = c.Members[2], c.t.TempDir()
	c.stopNodes(2)
	write()
	c.RunWhenReady(c.Members[0], "backup", backup)
	lost := c.loseNodes(0, 1)
	c.LaunchNode(2, "", flags...)
	c.runRecover(survivor, lost)
	c.AwaitReady(survivor)
	return survivor, backup
}

func TestDisasterMergeRespectsRedisTasks(t *testing.T) {
	harness.RequireFullTier(t)
	c, addr := newDisasterCluster(t, 3), harness.FreeAddr(t)
	survivor, backup := c.recoverFromStaleNode(func() {
		c.setAll(c.Members[0], "new")
		for key := range strings.FieldsSeq("a b c d e kept") {
			c.MustRunCLI(c.Members[0], "set", key, "v")
		}
	}, "--redis", addr)
	client := redistest.Dial(t, addr)
	for request, want := range map[string]string{
		"GETDEL a":                                "$nil",
		"MULTI; DEL b; EXEC":                      "*[ :0 ]",
		"EVAL redis.call('unlink','c') 0":         "$nil",
		"MULTI; EXPIRE d 0; EXEC":                 "*[ :0 ]",
		"MULTI; SET e 1; DEL e; EXEC":             "*[ +OK :1 ]",
		"DELIFEQ kept other":                      ":0",
		"EVAL redis.call('expire','key0',9000) 0": "$nil",
		"EXPIRE key1 9000 NX":                     ":1",
	} {
		client.Want(request, want)
	}
	c.ExpectCLI(1, "left 5 of the keys deleted", survivor, "restore", backup, "--merge")
	client.Want("MGET a b c d e kept", `*[ $nil $nil $nil $nil $nil $"v" ]`)
	c.expectAll(survivor, "new")
}

// Each key is deleted before, during or after its merge, so none may remain.
func TestDisasterMergeWithConcurrentDeletes(t *testing.T) {
	harness.RequireFullTier(t)
	c := newDisasterCluster(t, 3)
	c.RunWhenReady(c.Members[0], "namespace", "set", "cart:", "--r=1", "--w=2", "--yes")
	var keys []string
	for i := range 1000 {
		keys = append(keys, fmt.Sprint("cart:", i), fmt.Sprint("session:", i))
	}
	survivor, backup := c.recoverFromStaleNode(func() {
		c.setAll(c.Members[0], "new")
		client := c.clientOf(c.Members[0])
		for _, key := range keys {
			c.check(client.Set(&memcache.Item{Key: key}))
		}
	})
	client := c.clientOf(survivor)
	var deletes sync.WaitGroup
	deletes.Go(func() {
		for _, key := range keys {
			if err := client.Delete(key); err != nil && !errors.Is(err, memcache.ErrCacheMiss) {
				t.Error(err)
			}
		}
	})
	out, err := c.RunCLI(survivor, "restore", backup, "--merge")
	if deletes.Wait(); err != nil && !strings.Contains(out, "of the keys deleted") {
		t.Fatalf("%v\n%s", err, out)
	}
	if items, err := client.GetMulti(keys); err != nil || len(items) > 0 {
		t.Errorf("%d deleted keys have returned: %v", len(items), err)
	}
	c.expectAll(survivor, "new")
}

func TestDisasterRetainedItemsDoNotBlockExpiry(t *testing.T) {
	harness.RequireFullTier(t)
	const (
		retained = 16 * 1300 // More in each bucket than one round of the sweeper handles
		ttl      = 30
	)
	c := newDisasterCluster(t, 3, "--buckets", "16")
	store := func(m *harness.Member, prefix string, count, ttl int) {
		conn := harness.Connect(t, m.Process)
		for batch := range count / 100 {
			var request strings.Builder
			for i := range 100 {
				fmt.Fprintf(&request, "set %s%d.%d 0 %d 0 noreply\r\n\r\n", prefix, batch, i, ttl)
			}
			conn.ExpectReply(t, request.String(), "")
		}
	}
	store(c.Members[2], "retained", retained, ttl)
	c.stopNodes(2)
	lost := c.loseNodes(0, 1)
	harness.Pause(ttl * time.Second) // The items expire while no sweeper runs
	survivor := c.Members[2]
	c.launchNodes(2)
	c.runRecover(survivor, lost)
	c.AwaitReady(survivor)
	conn := harness.Connect(t, survivor.Process)
	awaitItems := func(want string) {
		harness.Eventually(t, want+" items remain", func() error {
			if got := conn.ReadStat(t, "curr_items"); got != want {
				return fmt.Errorf("%s items", got)
			}
			return nil
		})
	}
	before := conn.ReadStat(t, "curr_items")
	if n, err := strconv.Atoi(before); err != nil || n < retained {
		t.Fatalf("only %s items have outlasted the recovery", before)
	}
	store(survivor, "new", 200, 1)
	awaitItems(before)
	c.MustRunCLI(survivor, "recover", "--acknowledge", "--yes")
	awaitItems(fmt.Sprint(disasterKeys))
}

func TestHashTagsMergeAfterLoss(t *testing.T) {
	harness.RequireFullTier(t)
	c, addr := newDisasterCluster(t, 3), harness.FreeAddr(t)
	c.RunWhenReady(c.Members[0], "namespace", "set", "g:", "--hash-tags")
	set := func(value string, keys string) {
		for key := range strings.FieldsSeq(keys) {
			c.MustRunCLI(c.Members[0], "set", key, value)
		}
	}
	set("old", "g:{stale}a g:{stale}b")
	survivor, backup := c.recoverFromStaleNode(func() {
		set("new", "g:{stale}a g:{stale}b g:{stale}c g:{lost}a g:{lost}b g:{deleted}a")
	}, "--redis", addr)
	client := redistest.Dial(t, addr)
	client.Want("SET g:{stale}b client; SET g:{deleted}b client; DEL g:{deleted}a", ":0")
	c.ExpectCLI(1, "left 1 of the keys deleted", survivor, "restore", backup, "--merge")
	client.Want("MGET g:{stale}a g:{stale}b g:{stale}c g:{lost}a g:{lost}b g:{deleted}a", `*[ $"new" $"client" $"new" $"new" $"new" $nil ]`)
}

// The survivor has the flush and the tombstones, because the other nodes cannot purge them while one is down.
func TestDisasterMergeRevivesNoKnownDelete(t *testing.T) {
	c, backup := newDisasterCluster(t, 3), t.TempDir()
	first, survivor := c.Members[0], c.Members[2]
	c.RunWhenReady(first, "namespace", "set", "cart:", "--r=1", "--w=2", "--yes")
	c.MustRunCLI(first, "namespace", "set", "g:", "--hash-tags")
	c.storeKeys(first, "flushed", 20, 0)
	c.MustRunCLI(first, "backup", backup)
	harness.Connect(t, first.Process).ExpectServed(t, "flush_all\r\n", "OK")
	c.setAll(first, "new")
	prefixes := []string{"deleted", "cart:", "g:{a}"}
	for _, prefix := range prefixes {
		c.storeKeys(first, prefix, 20, 0)
	}
	c.MustRunCLI(first, "set", "g:{a}kept", "v")
	afterFlush := t.TempDir()
	c.MustRunCLI(first, "backup", afterFlush)
	c.stopNodes(1)
	client := c.clientOf(survivor)
	for _, prefix := range prefixes {
		for i := range 20 {
			c.check(client.Delete(fmt.Sprint(prefix, i)))
		}
	}
	c.runRecover(survivor, c.loseNodes(0, 1))
	c.AwaitReady(survivor)
	c.ExpectCLI(0, "60 are deleted", survivor, "restore", afterFlush, "--merge")
	c.ExpectCLI(0, "20 are deleted", survivor, "restore", backup, "--merge")
	if keys := strings.Fields(c.MustRunCLI(survivor, "keys")); len(keys) != disasterKeys+1 {
		t.Errorf("the cluster has %d keys, want %d", len(keys), disasterKeys+1)
	}
}

// The disk of a replaced node turns up after both members of the cluster are lost.
func TestDisasterMergeIntoReplacedNode(t *testing.T) {
	c, backup := newDisasterCluster(t, 2), t.TempDir()
	manager, replaced := c.Members[0], c.Members[1]
	replaced.Kill(t)
	replacement := &harness.Member{Dir: filepath.Join(t.TempDir(), "data"), ManualAttach: true}
	c.Members[1] = replacement
	c.StartNode(1, manager.Peer)
	c.MustRunCLI(manager, "replace", replaced.Peer, replacement.Peer, "--yes", "--wait")
	c.AwaitStable(2)
	c.setAll(manager, "new")
	c.MustRunCLI(manager, "backup", backup)
	c.loseNodes(0, 1)
	c.Members[1] = replaced
	c.launchNodes(1)
	c.runRecover(replaced, "--lost="+manager.Peer)
	c.AwaitReady(replaced)
	c.MustRunCLI(replaced, "restore", backup, "--merge")
	c.expectAll(replaced, "new")
}
