package integration_test

import (
	"bufio"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"
	"time"
)

// sendOnce sends one request on a new connection and returns the first line of the reply.
func sendOnce(t *testing.T, addr net.Addr, request string) (string, error) {
	c, err := dialTCP(t, addr.String())
	if err != nil {
		return "", err
	}
	defer c.Close()
	if _, err := c.Write([]byte(request)); err != nil {
		return "", err
	}
	return bufio.NewReader(c).ReadString('\n')
}

// When a zone is cut off silently and returns, the requests of the other zones that fail or take
// more than 300 ms amount to at most 0.3 s of traffic, which is 0.1% of five minutes.
func TestZoneOutageStaysWithinLatencyBudget(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const interval, cutAt, healAt, end = 10 * time.Millisecond, time.Second, 6 * time.Second, 11 * time.Second
		const slow, budget, keys = 300 * time.Millisecond, 300 * time.Millisecond, 101
		c := startZonedCluster(t)
		setCartQuorum(t, c.nodes[0], 1, 1)
		time.Sleep(2 * time.Second)
		servers := []net.Addr{c.nodes[zoneB].ClientAddr(), c.nodes[zoneC].ClientAddr(), c.gateways[zoneB].ClientAddr(), c.gateways[zoneC].ClientAddr()}
		requests := []string{"get %s%d\r\n", "set %s%d 0 0 1\r\n0\r\n", "incr %s%d 1\r\n"}
		prefixes := []string{"stock:", "cart:"}
		var mu sync.Mutex
		var wg sync.WaitGroup
		bad := map[string][]string{}
		for i := range keys * len(prefixes) {
			wg.Go(func() {
				if reply, err := sendOnce(t, servers[0], fmt.Sprintf(requests[1], prefixes[i/keys], i%keys)); reply != "STORED\r\n" {
					t.Errorf("loading a key: %q, %v", reply, err)
				}
			})
		}
		wg.Wait()
		for i := range int(end / interval) {
			now := time.Duration(i) * interval
			c.wan.setCut(zoneA, now >= cutAt && now < healAt)
			for _, prefix := range prefixes {
				wg.Go(func() {
					start, request := time.Now(), fmt.Sprintf(requests[i%len(requests)], prefix, i%keys)
					reply, err := sendOnce(t, servers[i%len(servers)], request)
					if took := time.Since(start); err != nil || strings.Contains(reply, "ERROR") || took > slow {
						mu.Lock()
						defer mu.Unlock()
						bad[prefix] = append(bad[prefix], fmt.Sprintf("at %v, server %d: %.4s took %v: %q, %v", now, i%len(servers), request, took, reply, err))
					}
				})
			}
			time.Sleep(interval)
		}
		wg.Wait()
		for prefix, list := range bad {
			cost := time.Duration(len(list)) * interval
			if t.Logf("%s: bad requests amount to %v", prefix, cost); cost > budget {
				t.Errorf("%s: want at most %v:\n%s", prefix, budget, strings.Join(list, "\n"))
			}
		}
	})
}
