package upgrade

import (
	"errors"
	"fmt"
	"strconv"
	"sync"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/release"
	"unkai/internal/test/redistest"
)

// The Redis port of an upgraded node works while older nodes coordinate its keys.
func TestRedisBesideEarlierRelease(t *testing.T) {
	t.Parallel()
	release.ForEach(t, release.Previous, func(t *testing.T, old string) {
		c, first := startSingleNode(t, old)
		addrs := []string{harness.FreeAddr(t), harness.FreeAddr(t)}
		for i, addr := range addrs {
			c.Flags = []string{"--redis", addr}
			c.GrowTo(2 + i)
		}
		const keys, increments = 12, 10
		c.AwaitReady(first)
		var clients sync.WaitGroup
		errs := make([]error, len(addrs))
		for n, addr := range addrs {
			client := redistest.Dial(t, addr)
			clients.Go(func() {
				for i := 0; i < keys*increments && errs[n] == nil; i++ {
					key := fmt.Sprint("k", i/increments)
					errs[n] = errors.Join(harness.SendRedisRequest(t, client, "INCR "+key, ":"), harness.SendRedisRequest(t, client, "EXPIRE "+key+" 9000", ":1"))
				}
			})
		}
		harness.MustSucceed(t, "an increment", func() error {
			clients.Wait()
			return errors.Join(errs...)
		})
		conn := harness.Connect(t, first.Process)
		for i := range keys {
			conn.ExpectServed(t, fmt.Sprintf("incr k%d 0\r\n", i), strconv.Itoa(2*increments))
		}
	})
}
