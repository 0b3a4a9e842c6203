package network

import (
	"cmp"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// newCartClient returns a function that runs the manual's shopping cart example. Given a number of
// carts and some articles, it adds the articles; without articles it prints the carts.
func newCartClient(t *testing.T) (do func(m *harness.Member, args ...string) (string, error)) {
	t.Helper()
	testenv.RequireProgram(t, "python3", "python3")
	manual, err := os.ReadFile(harness.RepoPath("docs/reference/HTTP.md"))
	if err != nil {
		t.Fatal(err)
	}
	_, code, _ := strings.Cut(string(manual), "```python\n")
	code, _, ok := strings.Cut(code, "```")
	if !ok {
		t.Fatal("the manual has no cart example")
	}
	script := filepath.Join(t.TempDir(), "cart.py")
	code += `
import sys
for number in range(int(sys.argv[2])):
    url = sys.argv[1] + str(number)
    for article in sys.argv[3:]:
        put(url, article)
    if len(sys.argv) == 3:
        print(*sorted(cart(url)[0]))
`
	if err := os.WriteFile(script, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	return func(m *harness.Member, args ...string) (string, error) {
		url := "http://" + m.HTTPAddr + "/v1/keys/cart:"
		out, err := exec.Command("python3", append([]string{script, url}, args...)...).CombinedOutput()
		if err != nil {
			err = fmt.Errorf("%w: %s", err, out)
		}
		return string(out), err
	}
}

// One node of five is partitioned from the others. Carts, counters and deletes of always-writable
// keys work on both sides. After the partition heals, no write is lost, no deleted key reappears,
// and all nodes agree.
func TestAlwaysWritableKeysDuringPartition(t *testing.T) {
	t.Parallel()
	const keys, increments = 10, 500
	cart := newCartClient(t)
	addToCarts := func(m *harness.Member, article string) {
		t.Helper()
		harness.MustSucceed(t, article+" is in all carts", func() error {
			_, err := cart(m, fmt.Sprint(keys), article)
			return err
		})
	}
	p := &netnsCluster{Cluster: &harness.Cluster{T: t}, network: netns.New(t, numHosts)}
	p.network.StartNodes(p.Cluster)
	for _, prefix := range []string{"cart:", "hits:", harness.MarkerKey} {
		p.ChangeCluster(p.Members[0], "namespace", "set", prefix, "--r", "1", "--w", "1", "--yes")
	}
	p.AwaitReady(p.Members[1])
	conn := harness.Connect(t, p.Members[1].Process)
	for i := range keys {
		conn.ExpectServed(t, fmt.Sprintf("set hits:%d 0 0 1\r\n0\r\n", i), "STORED")
		conn.ExpectServed(t, fmt.Sprintf("set hits:gone%d 0 0 3\r\nold\r\n", i), "STORED")
	}
	addToCarts(p.Members[2], "bread")

	p.network.SetPartition(t, netns.LinksBetween([]int{0}, []int{1, 2, 3, 4})...)
	var hits [keys]incrCounts
	for side, m := range []*harness.Member{p.Members[0], p.Members[3]} {
		conn := harness.Connect(t, m.Process)
		awaitUnreachable(p.Cluster, m, []int{4, 1}[side])
		addToCarts(m, []string{"apples", "pears"}[side])
		for i := range keys {
			send := func(request string) (got string) {
				t.Helper()
				harness.MustSucceed(t, fmt.Sprint(request, " on side ", side), func() (err error) {
					got, err = conn.TryRequest(fmt.Sprintf("%s%d\r\n", request, i))
					return err
				})
				return got
			}
			if got := send("delete hits:gone"); got != "DELETED" && got != "NOT_FOUND" {
				t.Errorf("side %d: delete: %q", side, got)
			}
			if send("get hits:") == "END" {
				continue // The key has no replica on this side
			}
			for range increments / 100 {
				replies := conn.MustRequest(t, strings.Repeat(fmt.Sprintf("incr hits:%d 1\r\n", i), 100))
				for reply := range strings.SplitSeq(replies, "\n") {
					hits[i].recordReply(reply)
				}
			}
		}
	}

	p.network.SetPartition(t)
	var conns []*harness.Conn
	for _, m := range p.Members {
		p.AwaitReady(m)
		conns = append(conns, harness.Connect(t, m.Process))
	}
	harness.Eventually(t, "all nodes have the writes of both sides", func() error {
		var replies [keys]string
		for n, conn := range conns {
			for i := range keys {
				var got string
				harness.MustSucceed(t, fmt.Sprintf("node %d reads the counters", n+1), func() (err error) {
					got, err = conn.TryRequest(fmt.Sprintf("get hits:%d\r\nget hits:gone%d\r\n", i, i))
					return err
				})
				if n > 0 && got != replies[i] {
					return fmt.Errorf("node %d returned %q, and another node %q", n+1, got, replies[i])
				}
				if replies[i] = got; !hits[i].isConsistentWith(got, i) {
					return fmt.Errorf("node %d returned %q, and the increments were %+v", n+1, got, hits[i])
				}
			}
		}
		return nil
	})
	for n, m := range p.Members {
		harness.Eventually(t, fmt.Sprintf("node %d has all carts", n+1), func() error {
			var got string
			harness.MustSucceed(t, fmt.Sprintf("node %d reads the carts", n+1), func() (err error) {
				got, err = cart(m, fmt.Sprint(keys))
				return err
			})
			if got != strings.Repeat("apples bread pears\n", keys) {
				return fmt.Errorf("carts are %q", got)
			}
			return nil
		})
	}
}

// incrCounts counts the acknowledged and the in-doubt increments of a key.
type incrCounts struct{ acked, inDoubt int }

func (c *incrCounts) recordReply(reply string) {
	if _, err := strconv.Atoi(reply); err == nil {
		c.acked++
	} else if !strings.HasPrefix(reply, "SERVER_ERROR not applied") {
		c.inDoubt++
	}
}

// isConsistentWith reports whether got shows a possible counter value and no deleted key.
func (c *incrCounts) isConsistentWith(got string, i int) bool {
	for n := c.acked; n <= c.acked+c.inDoubt; n++ {
		if number := fmt.Sprint(n); got == fmt.Sprintf("VALUE hits:%d 0 %d\n%s\nEND\nEND", i, len(number), number) {
			return true
		}
	}
	return false
}

// awaitUnreachable waits until a node has detected that it cannot reach n others.
func awaitUnreachable(c *harness.Cluster, node *harness.Member, n int) {
	c.T.Helper()
	harness.Eventually(c.T, fmt.Sprintf("%s cannot reach %d nodes", node.Name, n), func() error {
		var s api.Status
		if err := node.GetJSON("/v1/status", &s); err != nil || s.FaultTolerance == nil || len(s.FaultTolerance.Unreachable) != n {
			return fmt.Errorf("%w: %+v", cmp.Or(err, harness.ErrNotYet), s.FaultTolerance)
		}
		return nil
	})
}
