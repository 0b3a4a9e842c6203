package cluster

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestFlushPrefix(t *testing.T) {
	t.Parallel()
	c := harness.NewCacheCluster(t, 1)
	node, backup := c.Members[0], filepath.Join(t.TempDir(), "backup")
	c.StoreKeys(node, "cache:1 old:1 session:1 shop:cache:1 shop:cart:1")
	c.MustRunCLI(node, "backup", backup)

	shop := c.StartGateway(node.Peer, "--prefix", "shop:", "--flush-prefix", "cache:")
	harness.Connect(t, shop.Process).ExpectServed(t, "flush_all\r\n", "OK")
	c.ExpectListing(node, "cache:1 old:1 session:1 shop:cart:1")
	wholeShop := c.StartGateway(node.Peer, "--prefix", "shop:", "--flush-prefix", "shop:")
	harness.Connect(t, wholeShop.Process).ExpectServed(t, "flush_all 1\r\n", "OK")
	harness.Eventually(t, "the delayed flush takes effect", func() error {
		if count := strings.TrimSpace(c.MustRunCLI(node, "keys", "shop:", "--count")); count != "0" {
			return errors.New(count + " keys remain")
		}
		return nil
	})

	c.MustRunCLI(node, "delete", "--prefix", "old:", "--yes")
	harness.Connect(t, node.Process).ExpectReply(t, "flush_all\r\n", "OK")
	c.StoreKeys(node, "cache:2")
	c.MustRunCLI(node, "backup", backup, "--allow-shrink")
	c.MustRunCLI(node, "namespace", "remove", "cache:")
	c.ExpectListing(node, "cache:2 session:1")
	restored := &harness.Member{Process: harness.NewServerConfig(t, "memory", "--buckets", "16").Start(t)}
	c.MustRunCLI(restored, "restore", backup, "--endpoint", restored.Addr)
	c.ExpectListing(restored, "cache:2 session:1")

	c.MustRunCLI(node, "namespace", "set", "cache:", "--max-bytes", "10GB", "--evict", "--yes")
	harness.Connect(t, node.Process).ExpectReply(t, "flush_all\r\n", "OK")
	node.Kill(t)
	if out := harness.RunProgram(t, 0, harness.BinaryPath(t), "export", "--data", node.Dir); strings.Count(out, `"key"`) != 1 {
		t.Errorf("the offline export is %s", out)
	}
	c.StartNode(0, "")
	c.ExpectListing(node, "session:1")
}

func TestClearingNeedsOnlyWritePermission(t *testing.T) {
	t.Parallel()
	c := harness.NewCacheCluster(t, 1)
	node, dir := c.Members[0], t.TempDir()
	for name, text := range map[string]string{"password": "word\n", "login": "app:word\n"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	for user, prefix := range map[string]string{"app": "cache:", "part": "cache:a", "cart": "cart"} {
		c.MustRunCLI(node, "user", "add", user, "--can", "write", "--prefix", prefix, "--password-file", filepath.Join(dir, "password"))
	}
	c.StoreKeys(node, "cache:a1 cache:a2 cache:b1 cart")
	deleteAsApp := func(exitCode int, args ...string) string {
		t.Helper()
		return harness.RunProgram(t, exitCode, harness.BinaryPath(t), append([]string{"delete", "--http", node.HTTPAddr, "--login", filepath.Join(dir, "login")}, args...)...)
	}
	deleteAsApp(2, "--prefix", "", "--yes")
	deleteAsApp(2, "--prefix", "cache:") // There is no terminal for the confirmation.
	deleteAsApp(1, "--prefix", "ca", "--yes", "--json")
	if out := deleteAsApp(0, "--prefix", "cache:a", "--yes"); !strings.Contains(out, "deleted 2 keys") {
		t.Errorf("got %s", out)
	}
	node.AwaitLog(t, `"action":"delete prefix","target":"cache:a"`) // A user has declared this prefix
	c.ExpectListing(node, "cache:b1 cart")

	c.MustRunCLI(node, "user", "add", "ops", "--can", "operate")
	c.MustRunCLI(node, "user", "require", "--yes")
	for _, test := range []struct{ request, want string }{
		{"set any 0 0 9\r\ncart word\r\nflush_all\r\n", "user cart may not write the keys of these caches\r\n"},
		{"set any 0 0 8\r\napp word\r\nflush_all\r\ndelete cache:b1\r\n", "OK\r\nNOT_FOUND\r\n"},
	} {
		request, want := test.request, test.want
		conn := harness.Connect(t, node.Process)
		if _, err := io.WriteString(conn, request+"quit\r\n"); err != nil {
			t.Fatal(err)
		}
		if got, err := io.ReadAll(conn.Reader); !strings.HasSuffix(string(got), want) {
			t.Errorf("%q: got %q, %v", request, got, err)
		}
	}
}

const cachedItemBytes = 1000

func cacheSetRequest(n int) string {
	key := fmt.Sprintf("cache:%07d", n)
	size := cachedItemBytes - len(key)
	return fmt.Sprintf("set %s 0 %d %d\r\n%s\r\n", key, n%2*3600, size, strings.Repeat("x", size))
}

// measureHitRate reads keys with Zipf 0.99 popularity and stores those that miss. It returns the
// percentage of hits after a warm-up.
func measureHitRate(t *testing.T, p *harness.Process, keys int) float64 {
	const batches, batchSize = 4000, 25
	cumulative, total := make([]float64, keys), 0.0
	for i := range cumulative {
		total += math.Pow(float64(i+1), -0.99)
		cumulative[i] = total
	}
	conn, r, hits := harness.Connect(t, p), harness.NewRand(1, 0), 0
	for batch := range batches {
		var gets, sets strings.Builder
		var picked [batchSize]int
		for i := range picked {
			picked[i], _ = slices.BinarySearch(cumulative, r.Float64()*total)
			fmt.Fprintf(&gets, "mg cache:%07d\r\n", picked[i])
		}
		for i, reply := range strings.Split(conn.MustRequest(t, gets.String()), "\n") {
			if !strings.HasPrefix(reply, "HD") {
				sets.WriteString(cacheSetRequest(picked[i]))
			} else if batch >= batches/2 {
				hits++
			}
		}
		if replies := conn.MustRequest(t, sets.String()); strings.Contains(replies, "ERROR") {
			t.Errorf("a set failed: %s", replies)
		}
	}
	return 100 * float64(hits) / (batches / 2 * batchSize)
}

// With room for a tenth of the keys, the hit rate is close to that of memcached's segmented LRU.
func TestCacheHitRate(t *testing.T) {
	harness.RequireFullTier(t)
	const keys = 35_400 // memcached fits 3,540 items into 4 MiB.
	reference := harness.StartMemcached(t, "-m", "4", "-o", "lru_maintainer")
	want := measureHitRate(t, reference, keys)
	items, err := strconv.Atoi(harness.Connect(t, reference).ReadStat(t, "curr_items"))
	if err != nil {
		t.Fatal(err)
	}
	for _, setup := range []struct {
		store, quorum string
		useGateway    bool
	}{{"disk", "2", false}, {"memory", "2", true}, {"disk", "1", true}} {
		t.Run(fmt.Sprintf("%+v", setup), func(t *testing.T) {
			c := &harness.Cluster{T: t, Flags: []string{"--store", setup.store}}
			c.GrowTo(3)
			entry := c.Members[0]
			c.ChangeCluster(entry, "namespace", "set", "cache:", "--evict", "--max-bytes", fmt.Sprint(items*cachedItemBytes),
				"--r", setup.quorum, "--w", setup.quorum, "--yes")
			if setup.useGateway {
				entry = c.StartGateway(entry.Peer)
			}
			got := measureHitRate(t, entry.Process, keys)
			kept := strings.Count(c.MustRunCLI(entry, "keys"), "\n")
			t.Logf("%.1f %% hits with %d items; memcached has %.1f %% with %d", got, kept, want, items)
			if got < want-5 || kept > items {
				t.Error("the hit rate is too low, or the cache is too large")
			}
		})
	}
}
