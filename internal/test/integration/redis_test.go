package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/core/kv"
	"unkai/internal/core/resp"
	"unkai/internal/node"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/compiled"
	"unkai/internal/test/redistest"
)

// With conditional writes, the client that is nearest to the key's coordinator would win every commit.
func TestHotRedisKeyServesAllZones(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, 20*time.Millisecond, 60*time.Millisecond, 70*time.Millisecond, enableRedis)
		end := time.Now().Add(10 * time.Second)
		var clients sync.WaitGroup
		var total atomic.Int64
		for i := range 2 * len(c.nodes) {
			client := dialRedis(t, c.nodes[i%len(c.nodes)])
			clients.Go(func() {
				for time.Now().Before(end) {
					client.Want("EVAL return(redis.call('incr',KEYS[1])) 1 k", ":...")
					total.Add(1)
				}
			})
		}
		clients.Wait()
		if got := dial(t, c.nodes[0]).roundTrip("incr k 0\r\n"); strings.TrimSpace(got) != fmt.Sprint(total.Load()) {
			t.Errorf("the counter is %q after %d increments", got, total.Load())
		}
	})
}

func dialRedis(t *testing.T, n *node.Node) *redistest.Client {
	t.Helper()
	conn, err := dialTCP(t, n.RedisAddr().String())
	if err != nil {
		t.Fatal(err)
	}
	return redistest.New(t, conn)
}

func (c *zonedCluster) findCoordinator(key string) *node.Node {
	top := c.nodes[0].Topology()
	id := top.PrimaryCoordinator(top.LocateKey([]byte(key), new(kv.Placement)))
	return c.nodes[slices.IndexFunc(c.nodes, func(n *node.Node) bool { return n.ID() == id })]
}

// Each replica stores one record for a conditional write, so the write waits for one fsync.
func TestCostOfConditionalWrites(t *testing.T) {
	const roundTrip = 40 * time.Millisecond
	for replicas, newKeyRoundTrips := range map[int]int{3: 1, 5: 2} {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			runVirtual(t, func(t *testing.T) {
				c := startZonedClusterAt(t, roundTrip, roundTrip, roundTrip, enableRedis, func(cfg *node.Config) {
					cfg.N, cfg.R, cfg.W = replicas, replicas/2+1, replicas/2+1
				})
				dial(t, c.nodes[0]).fillKeys(0, 60) // Every node reserves its ballots
				countRecords := func() (sum int) {
					time.Sleep(2 * roundTrip) // The last replica stores its record
					for _, n := range c.nodes {
						sum += fetchMetric(t, n, "unkai_store_writes_total")
					}
					return sum
				}
				for _, step := range []struct {
					key, request, reply string
					roundTrips, records int
				}{
					{"a", "add a 0 0 1\r\nx", "STORED", newKeyRoundTrips, replicas},
					{"a", "add a 0 0 1\r\nx", "NOT_STORED", 1, 0},
					{"b", "SET b x NX", "+OK", newKeyRoundTrips, replicas},
					{"b", "SET b x NX", "$nil", 1, 0},
					{"c", "INCR c", ":1", newKeyRoundTrips, replicas},
					{"c", "INCR c; EXPIRE c 100", ":2", 1, replicas},
					{"d", "HSET d f 1", ":1", newKeyRoundTrips, replicas},
					{"d", "HSET d f 2", ":0", 1, replicas},
					{"e", "EVAL return(redis.call('incr',KEYS[1])) 1 e", ":1", newKeyRoundTrips, replicas},
					{"e", "EVAL return(redis.call('incr',KEYS[1])) 1 e", ":2", 1, replicas},
				} {
					n := c.findCoordinator(step.key)
					addr := n.RedisAddr()
					if redistest.IsMemcached(step.request) {
						addr = n.ClientAddr()
					}
					conn, err := dialTCP(t, addr.String())
					if err != nil {
						t.Fatal(err)
					}
					before := countRecords()
					start := time.Now()
					reply := redistest.New(t, conn).Send(step.request)[0]
					roundTrips := int(time.Since(start) / roundTrip)
					if records := countRecords() - before; reply != step.reply || roundTrips != step.roundTrips || records != step.records {
						t.Errorf("got %s, %d round trips and %d records, want %+v", reply, roundTrips, records, step)
					}
				}
			})
		})
	}
}

// A stream of plain writes changes the key between any read and conditional write.
func TestPlainWritesStarveNoRedisCommand(t *testing.T) {
	const roundTrip = 20 * time.Millisecond
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, roundTrip, roundTrip, roundTrip, enableRedis)
		dialRedis(t, c.nodes[0]).Want("HSET k f 0", ":1")
		var isDone atomic.Bool
		var writers sync.WaitGroup
		for range 8 {
			writer := dialRedis(t, c.findCoordinator("k"))
			writers.Go(func() {
				for !isDone.Load() {
					writer.Want("EXPIRE k 100", ":1")
				}
			})
		}
		for _, n := range c.nodes {
			client, start := dialRedis(t, n), time.Now()
			if client.Want("HSET k f 1", ":0"); time.Since(start) > 4*roundTrip {
				t.Errorf("HSET took %v", time.Since(start))
			}
		}
		isDone.Store(true)
		writers.Wait()
	})
}

// slowScripts pauses each script that has run on the key "slow".
type slowScripts struct {
	redis.Scripts
	pause time.Duration
}

func (s slowScripts) Lookup(sha string) *compiled.Script {
	cached := s.Scripts.Lookup(sha)
	if cached == nil {
		return nil
	}
	script := *cached
	run := script.Run
	script.Run = func(
		keys, args [][]byte, memory *account.Consumer, call func([][]byte) resp.Value,
	) (resp.Value, bool) {
		reply, ok := run(keys, args, memory, call)
		if ok && string(keys[0]) == "slow" {
			time.Sleep(s.pause)
		}
		return reply, ok
	}
	return &script
}

// The pipeline's worker leads the rounds of both keys, and another client waits for one of them. That client sends a
// plain SET, because a reply that reveals the key waits for the pipeline's hold.
func TestSlowScriptDelaysOnlyItsKey(t *testing.T) {
	const roundTrip, pause = 20 * time.Millisecond, 800 * time.Millisecond
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, roundTrip, roundTrip, roundTrip, enableRedis, func(cfg *node.Config) {
			cfg.Redis.Scripts = slowScripts{cfg.Redis.Scripts, pause}
		})
		n, key := c.findCoordinator("slow"), "k"
		for c.findCoordinator(key) != n {
			key += "k"
		}
		const script = "EVAL return(redis.call('incr',KEYS[1])) 1 "
		var pipeline sync.WaitGroup
		defer pipeline.Wait()
		first, second := dialRedis(t, n), dialRedis(t, n)
		pipeline.Go(func() { first.Want(script+key+"; "+script+"slow", ":1") })
		time.Sleep(roundTrip + roundTrip/2) // The hold takes the first round trip
		start := time.Now()
		if second.Want("SET "+key+" 5", "+OK"); time.Since(start) > 3*roundTrip {
			t.Errorf("a command on another key took %v", time.Since(start))
		}
	})
}

func TestEveryNodeReportsRedisPortsAndProblems(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c, nodes := startSentinels(t)
		n := nodes[0]
		dialRedis(t, n).Want("PUBLISH c m; HSET h f "+strings.Repeat("v", 900<<10)+"; WAIT 1 0", ":1")
		warnings := ""
		for _, member := range c.nodes { // One of them coordinates the key
			warnings += fmt.Sprint(fetchStatusAt(t, member.HTTPAddr()).Warnings)
		}
		if !strings.Contains(warnings, "87% of --max-value") {
			t.Errorf("the warnings are %s", warnings)
		}
		list := fmt.Sprint(fetchNodes(t, nodes[1]).Nodes)
		ports := fmt.Sprint(n.RedisAddr(), n.SentinelAddr())
		for _, want := range []string{ports, "refused Redis PUBLISH", "{publish ", "87% of --max-value"} {
			if !strings.Contains(list, want) {
				t.Errorf("the node list lacks %q: %s", want, list)
			}
		}
	})
}
