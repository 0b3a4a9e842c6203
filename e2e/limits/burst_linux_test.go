package limits

import (
	"bufio"
	"errors"
	"fmt"
	"maps"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// countReplies sends a burst of sets, and counts each distinct reply.
func countReplies(t *testing.T, b burst, addrs []string) map[string]int {
	var mu sync.Mutex
	counts := map[string]int{}
	var clients sync.WaitGroup
	for i := range b.clients {
		clients.Go(func() {
			replies, err := b.readReplies(addrs[i%len(addrs)], i)
			if err != nil {
				t.Errorf("client %d: %v", i, err)
			}
			mu.Lock()
			defer mu.Unlock()
			for _, reply := range replies {
				counts[reply]++
			}
		})
	}
	clients.Wait()
	return counts
}

func (b burst) readReplies(addr string, client int) (replies []string, err error) {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, conn.Close()) }()
	if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		return nil, err
	}
	request := b.request(client)
	if _, err := request.WriteTo(conn); err != nil {
		return nil, err
	}
	for in := bufio.NewReader(conn); len(replies) < b.replies; {
		line, err := in.ReadString('\n')
		if err != nil {
			return replies, err
		}
		replies = append(replies, strings.TrimSpace(line))
	}
	return replies, nil
}

// occupyCPUs starts programs that compete for all CPUs until the test ends.
func occupyCPUs(t *testing.T) {
	perCPU := int(harness.EnvInt("UNKAI_E2E_RIVALS", 4))
	for i := range perCPU * runtime.NumCPU() {
		rival := harness.StartProcess(t, fmt.Sprint("rival ", i), "sh", "-c", "while :; do :; done")
		t.Cleanup(func() { rival.Kill(t) })
	}
}

// A burst can make a node slow, and its keys then fail over. That may reject writes, but leaves none in doubt.
//
// The test sets the CPU shortage itself. With the race detector as well, a node stays silent for longer than the
// failure detector's timeout. A peer then closes the connection as if the node had died.
func TestBurstLeavesNoWriteInDoubt(t *testing.T) {
	harness.RequireIdleMachine(t)
	for _, nodes := range []int{3, 5, 7, 12} {
		t.Run(fmt.Sprint(nodes), func(t *testing.T) {
			c := &harness.Cluster{T: t, UseDefaultTimeout: true}
			c.GrowTo(nodes)
			const strong, alwaysWritable = 8000, 8001 // Keys are named after their size
			prefix := fmt.Sprintf("k%d.", alwaysWritable)
			c.MustRunCLI(c.Members[0], "namespace", "set", prefix, "--r", "1", "--w", "2", "--yes")
			addrs := append(c.Endpoints(), c.StartGateway(c.Members[0].Peer).Addr)
			occupyCPUs(t)
			for range harness.EnvInt("UNKAI_E2E_BURSTS", 3) {
				expectNoDoubt(t, setBurst(28, 100, strong), addrs)
				expectNoDoubt(t, setBurst(28, 100, alwaysWritable), addrs)
			}
		})
	}
}

func expectNoDoubt(t *testing.T, b burst, addrs []string) {
	start := time.Now()
	counts := countReplies(t, b, addrs)
	t.Logf("%s: %d of %d stored in %v", b.name, counts["STORED"], b.clients*b.replies, time.Since(start))
	for _, reply := range slices.Sorted(maps.Keys(counts)) {
		switch {
		case reply == "STORED":
		case strings.Contains(reply, "not applied"):
			t.Logf("%d times: %s", counts[reply], reply)
		default:
			t.Errorf("%d times: %s", counts[reply], reply)
		}
	}
}
