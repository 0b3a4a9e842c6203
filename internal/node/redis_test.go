package node_test

import (
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/node"
	"unkai/internal/server/redis"
	"unkai/internal/server/redis/script"
	"unkai/internal/test/redistest"
)

func enableRedis(cfg *node.Config) {
	cfg.Redis = redis.Settings{Listen: cfg.Listen, Scripts: script.NewEngine()}
}

// Without forwarding, the queue that is nearest to the key's coordinator wins every commit.
func TestHotRedisKeyServesAllZones(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		c := startZonedClusterAt(t, 20*time.Millisecond, 60*time.Millisecond, 70*time.Millisecond, enableRedis,
			func(cfg *node.Config) { cfg.RequestTimeout = 8 * time.Second }) // Only starvation exceeds it
		end := time.Now().Add(10 * time.Second)
		var clients sync.WaitGroup
		var total atomic.Int64
		for i := range 2 * len(c.nodes) {
			conn, err := dialTCP(t, c.nodes[i%len(c.nodes)].RedisAddr().String())
			if err != nil {
				t.Fatal(err)
			}
			client := redistest.New(t, conn)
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
