package network

import (
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/api"
)

// resetCluster has five nodes and the prefix "cart:" with R=1 and W=1. Its methods take the indexes of nodes.
type resetCluster struct {
	cartCluster
	network *netns.Network
}

const (
	resetNodes = 5
	redisPort  = ":26379"
)

func startResetCluster(t *testing.T) resetCluster {
	t.Parallel()
	flags := []string{"--buckets", "16", "--redis", redisPort}
	c := resetCluster{cartCluster{&harness.Cluster{T: t, Flags: flags}}, netns.New(t, resetNodes)}
	c.network.StartNodes(c.Cluster)
	c.ChangeCluster(c.Members[0], "namespace", "set", "cart:", "--r", "1", "--w", "1", "--yes")
	c.AwaitReady(c.Members[resetNodes-1])
	return c
}

// locate returns the key's three replicas, starting with its coordinator, and then the other nodes.
func (c resetCluster) locate(key string) (nodes []int) {
	var location struct{ Replicas []string }
	c.check(c.Members[0].GetJSON("/v1/locate?key="+key, &location))
	for _, id := range location.Replicas {
		nodes = append(nodes, slices.IndexFunc(c.Members, func(m *harness.Member) bool { return c.NodeID(m) == id }))
	}
	for i := range c.Members {
		if !slices.Contains(nodes, i) {
			nodes = append(nodes, i)
		}
	}
	return nodes
}

// partition lets only the nodes of a group reach each other, and waits until they have noticed. Groups may overlap.
func (c resetCluster) partition(groups ...[]int) {
	var links []netns.Link
	var unreachable [resetNodes]int
	for i := range resetNodes {
		for j := range resetNodes {
			hasBoth := func(group []int) bool { return slices.Contains(group, i) && slices.Contains(group, j) }
			if i != j && !slices.ContainsFunc(groups, hasBoth) {
				links = append(links, netns.LinksFrom([]int{i}, []int{j})...)
				unreachable[i]++
			}
		}
	}
	c.network.SetPartition(c.T, links...)
	for i, m := range c.Members {
		awaitUnreachable(c.Cluster, m, unreachable[i])
	}
}

func (c resetCluster) isolate(node int) {
	c.partition(slices.DeleteFunc([]int{0, 1, 2, 3, 4}, func(i int) bool { return i == node }))
}

func (c resetCluster) heal() {
	c.partition([]int{0, 1, 2, 3, 4})
	c.awaitEveryStatus("the hints are delivered", func(s *api.Status) bool { return s.Eventual.Hints == 0 })
	c.AwaitReplicasEqual()
}

func (c resetCluster) awaitEveryStatus(what string, isDone func(*api.Status) bool) {
	c.T.Helper()
	for _, m := range c.Members {
		harness.Eventually(c.T, what, func() error {
			var s api.Status
			if err := m.GetJSON("/v1/status", &s); err != nil || isDone(&s) {
				return err
			}
			return fmt.Errorf("%s: %+v, %+v", m.Name, s.Store, s.Eventual)
		})
	}
}

// awaitPurge deletes many other keys, and waits until their tombstones are purged. The watermarks have then advanced.
func (c resetCluster) awaitPurge() {
	client := c.clientOf(c.Members[0])
	for k := range 100 {
		key := fmt.Sprint("cart:deleted", k)
		c.check(client.Set(&memcache.Item{Key: key}))
		c.check(client.Delete(key))
	}
	c.awaitEveryStatus("the tombstones are purged", func(s *api.Status) bool { return s.Store.Tombstones == 0 })
}

func (c resetCluster) add(node int, key, value string, ttl int32) {
	c.T.Helper()
	c.check(c.clientOf(c.Members[node]).Add(&memcache.Item{Key: key, Value: []byte(value), Expiration: ttl}))
}

// move increments or decrements a counter, and checks the result.
func (c resetCluster) move(node int, key string, delta int, want uint64) {
	c.T.Helper()
	client := c.clientOf(c.Members[node])
	command := client.Increment
	if delta < 0 {
		command, delta = client.Decrement, -delta
	}
	if got, err := command(key, uint64(delta)); err != nil || got != want {
		c.T.Errorf("%s at node %d: got %d, %v, want %d", key, node, got, err, want)
	}
}

func (c resetCluster) flush(node int) { c.check(c.clientOf(c.Members[node]).FlushAll()) }

func (c resetCluster) redis(node int, args ...string) string {
	return harness.QueryOnce(c.T.(*testing.T), c.network.HostIP(node)+redisPort, args...)
}

func (c resetCluster) sendHTTP(node int, method, key, value string) {
	c.T.Helper()
	req, err := http.NewRequest(method, "http://"+c.Members[node].HTTPAddr+"/v1/keys/"+key, strings.NewReader(value))
	c.check(err)
	resp, err := http.DefaultClient.Do(req)
	c.check(err)
	if c.check(resp.Body.Close()); resp.StatusCode != http.StatusNoContent {
		c.T.Fatalf("%s %s: %s", method, key, resp.Status)
	}
}

// awaitValue waits until a node reads a value, or a miss if want is empty.
func (c resetCluster) awaitValue(node int, key, want string) {
	c.T.Helper()
	client := c.clientOf(c.Members[node])
	harness.Eventually(c.T, fmt.Sprintf("%s is %q", key, want), func() error {
		items, err := client.GetMulti([]string{key})
		got := ""
		if it := items[key]; it != nil {
			got = strings.TrimSpace(string(it.Value))
		}
		if err == nil && got != want {
			return harness.UnexpectedReply(got)
		}
		return err
	})
}

// expect checks that every node returns a key's only value in all three protocols.
func (c resetCluster) expect(key, want string) {
	c.T.Helper()
	for i, m := range c.Members {
		if it, err := c.clientOf(m).Get(key); err != nil || strings.TrimSpace(string(it.Value)) != want {
			c.T.Fatalf("%s: get %s: got %s, %v, want %s", m.Name, key, formatItem(it), err, want)
		}
		if code, body := m.HTTPGet(c.T, "/v1/keys/"+key); code != http.StatusOK || strings.TrimSpace(body) != want {
			c.T.Fatalf("%s: HTTP GET %s: got %d, %s, want %s", m.Name, key, code, body, want)
		}
		if got := c.redis(i, "GET", key); trimPadding(got) != "$"+strconv.Quote(want) {
			c.T.Fatalf("%s: Redis GET %s: got %s, want %s", m.Name, key, got, want)
		}
	}
}

// trimPadding removes the spaces that decr leaves from a formatted Redis reply.
func trimPadding(reply string) string { return strings.TrimRight(reply, ` "`) + `"` }

func formatItem(it *memcache.Item) string {
	if it == nil {
		return "no item"
	}
	return string(it.Value)
}

// Two replicas have different parts of the coordinator's increments when a flush removes them.
func TestFlushOfPartlyReplicatedCounter(t *testing.T) {
	harness.RequireFullTier(t)
	c := startResetCluster(t)
	const key = "cart:counter"
	nodes := c.locate(key)
	coordinator, behind, ahead, x, y := nodes[0], nodes[1], nodes[2], nodes[3], nodes[4]
	c.add(coordinator, key, "0", 0)
	c.move(coordinator, key, 60, 60)
	c.AwaitReplicasEqual()
	c.isolate(behind)
	c.move(coordinator, key, 7, 67)
	c.partition([]int{ahead, x, y})
	c.awaitValue(ahead, key, "67")
	c.partition([]int{ahead, x, y}, []int{behind, x, y})
	c.flush(x)
	for _, node := range []int{behind, ahead} {
		c.awaitValue(node, key, "")
		c.add(node, key, "0", 0)
	}
	c.move(coordinator, key, 1000, 1067)
	c.partition([]int{coordinator, behind})
	c.awaitValue(behind, key, "1007")
	c.partition([]int{coordinator, ahead})
	c.awaitValue(coordinator, key, "1000")
	c.move(behind, key, 1, 1008)
	c.move(coordinator, key, 1, 1001)
	c.heal()
	c.expect(key, "1002")
}

// The coordinator misses a delete, and later a flush. One counter rises from 0, and the other falls from a stock.
func TestCounterIsRemovedTwice(t *testing.T) {
	harness.RequireFullTier(t)
	c := startResetCluster(t)
	nodes := c.locate("cart:rising")
	coordinator, other := nodes[0], nodes[1]
	stock := "cart:stock"
	for c.locate(stock)[0] != coordinator {
		stock += "x"
	}
	create := func() {
		c.add(other, "cart:rising", "0", 0)
		c.add(other, stock, "1000", 0)
	}
	move := func(delta int, total uint64) {
		c.T.Helper()
		c.move(coordinator, "cart:rising", delta, total)
		c.move(coordinator, stock, -delta, 1000-total)
	}
	create()
	move(60, 60)
	c.AwaitReplicasEqual()
	c.isolate(coordinator)
	c.redis(other, "DEL", "cart:rising")
	c.sendHTTP(other, http.MethodDelete, stock, "")
	create()
	move(7, 67)
	c.heal()
	c.expect("cart:rising", "7")
	c.expect(stock, "993")
	c.isolate(coordinator)
	c.flush(other)
	create()
	move(100, 107)
	c.heal()
	c.expect("cart:rising", "100")
	c.expect(stock, "900")
}

// A counter adds up with one that a stand-in has started, however it was once reset.
func TestResetCounterAddsUp(t *testing.T) {
	harness.RequireFullTier(t)
	c := startResetCluster(t)
	const standIn, other = 4, 0
	deleteAndAdd := func(node int, key string) {
		c.check(c.clientOf(c.Members[node]).Delete(key))
		c.add(node, key, "0", 0)
	}
	var keys []string
	for i, reset := range []func(key string){
		func(key string) { deleteAndAdd(other, key) },
		func(key string) {
			c.check(c.clientOf(c.Members[other]).Set(&memcache.Item{Key: key, Value: []byte("0")}))
		},
		func(key string) { c.redis(other, "SET", key, "0") },
		func(key string) { c.sendHTTP(other, http.MethodPut, key, "0") },
	} {
		key := fmt.Sprint("cart:reset", i)
		for slices.Index(c.locate(key), standIn) < 3 {
			key += "x"
		}
		keys = append(keys, key)
		c.add(other, key, "0", 0)
		c.move(other, key, 60, 60)
		reset(key)
	}
	shared := "cart:shared"
	for slices.Index(c.locate(shared), standIn) >= 3 {
		shared += "x"
	}
	c.add(other, shared, "0", 0)
	c.awaitPurge()
	c.isolate(standIn)
	for _, key := range keys {
		c.move(other, key, 1000, 1000)
		c.add(standIn, key, "0", 0)
		c.move(standIn, key, 5, 5)
	}
	for _, node := range []int{standIn, other} {
		deleteAndAdd(node, shared)
		c.move(node, shared, 5, 5)
	}
	c.heal()
	for _, key := range keys {
		c.move(other, key, 1, 1006)
	}
	c.move(other, shared, 1, 11)
}

// A restart moves the coordinator's dots ahead of the clock, and a purge moves the watermark with them.
func TestFlushOfCounterAfterRestart(t *testing.T) {
	harness.RequireFullTier(t)
	c := startResetCluster(t)
	const key = "cart:counter"
	nodes := c.locate(key)
	coordinator, other := nodes[0], nodes[1]
	c.add(coordinator, key, "0", 0)
	c.SwitchBinary(coordinator, "")
	c.AwaitStable(resetNodes)
	c.AwaitReady(c.Members[coordinator])
	c.move(coordinator, key, 60, 60)
	c.awaitPurge()
	c.isolate(coordinator)
	c.flush(other)
	harness.Eventually(t, "the sweeper has removed the flushed values", func() error {
		if s := c.AwaitStatus(c.Members[other]); s.Store.Items > 0 {
			return harness.ErrNotYet
		}
		return nil
	})
	c.add(other, key, "0", 0)
	c.move(coordinator, key, 5, 65)
	c.heal()
	c.move(other, key, 1, 6)
}

// shortTTL is the time within which a test must set up a partition and write on both of its sides, in seconds.
const shortTTL = 25

// One side increments counters, and the other extends their TTLs with the commands of each protocol.
func TestTouchOfCounterInPartition(t *testing.T) {
	harness.RequireFullTier(t)
	c := startResetCluster(t)
	const isolated, other = 4, 0
	touches := map[string]func(key string){}
	for i, touch := range []func(key string){
		func(key string) { c.check(c.clientOf(c.Members[other]).Touch(key, 3600)) },
		func(key string) { c.redis(other, "PERSIST", key) },
		func(key string) { c.redis(other, "EXPIRE", key, "3600") },
		func(key string) { c.redis(other, "GETEX", key, "EX", "3600") },
	} {
		key := fmt.Sprint("cart:touched", i)
		for slices.Index(c.locate(key), isolated) >= 3 {
			key += "x"
		}
		touches[key] = touch
	}
	for key := range touches {
		c.add(other, key, "0", shortTTL)
		c.move(other, key, 60, 60)
	}
	c.add(other, "cart:untouched", "0", shortTTL)
	c.AwaitReplicasEqual()
	c.isolate(isolated)
	for key, touch := range touches {
		c.move(isolated, key, 5, 65)
		touch(key)
	}
	c.heal()
	c.awaitValue(other, "cart:untouched", "")
	c.awaitEveryStatus("the tombstone is purged", func(s *api.Status) bool { return s.Store.Tombstones == 0 })
	for key := range touches {
		c.expect(key, "65")
	}
}

// The losing siblings of two keys expire after the heal. A client reads one of the keys, and only the sweeper reads the
// other.
func TestExpiredSiblingIsRemoved(t *testing.T) {
	harness.RequireFullTier(t)
	c := startResetCluster(t)
	const isolated = 4
	first := c.Members[0]
	c.MustRunCLI(first, "namespace", "set", "cart:", "--siblings", "--yes")
	c.MustRunCLI(first, "index", "add", "cart:", "state", "--wait")
	c.isolate(isolated)
	const expiring, lasting = `{"state":"expiring"}`, `{"state":"lasting"}`
	c.add(isolated, "cart:read", expiring, shortTTL)
	c.add(isolated, "cart:swept", expiring, shortTTL)
	c.add(isolated, "cart:timer", "x", shortTTL)
	c.add(0, "cart:read", lasting, 0)
	c.add(0, "cart:swept", lasting, 0)
	c.heal()
	c.awaitValue(0, "cart:timer", "")
	c.expect("cart:read", lasting)
	harness.Eventually(t, "the sweeper has removed the sibling", func() error {
		_, body := first.HTTPGet(t, "/v1/explain?key=cart:swept")
		if strings.Contains(body, fmt.Sprintf(`"size":%d`, len(expiring))) || !strings.Contains(body, `"size":`) {
			return harness.UnexpectedReply(body)
		}
		return nil
	})
	for _, args := range [][]string{
		{"get", "cart:swept", "--siblings"}, {"export", "cart:"}, {"find", "cart:", "state=expiring", "--values"},
	} {
		// 'unkai find' exits with an error if no key matches.
		out, _ := c.RunCLI(first, args...)
		if strings.Contains(out, `expiring"`) || strings.Contains(out, `expiring\"`) {
			t.Errorf("%s returns the expired sibling: %s", args[0], out)
		}
	}
}
