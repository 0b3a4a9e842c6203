package network

import (
	"encoding/json"
	"fmt"
	"io"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/e2e/internal/netns"
	"unkai/internal/api"
)

// flappingCluster is five nodes with the always-writable prefix "w:". The link of the last one flaps.
type flappingCluster struct {
	*harness.Cluster
	network *netns.Network
}

const flappingNode = 4

var largeValueFlags = []string{"--max-value", "4MiB", "--buckets", "16"}

func startFlappingCluster(t *testing.T) *flappingCluster {
	c := &flappingCluster{&harness.Cluster{T: t, Flags: largeValueFlags}, netns.New(t, flappingNode+1)}
	c.network.StartNodes(c.Cluster)
	c.MustRunCLI(c.Members[0], "namespace", "set", "w:", "--r", "1", "--w", "1", "--yes")
	c.AwaitStable(len(c.Members))
	return c
}

// findForeignKey returns a key of which the flapping node is no replica.
func (c *flappingCluster) findForeignKey(prefix string) (key string, replicas []string) {
	id := c.NodeID(c.Members[flappingNode])
	for i := 0; ; i++ {
		var location struct{ Replicas []string }
		key = fmt.Sprint(prefix, i)
		if err := c.Members[0].GetJSON("/v1/locate?key="+key, &location); err != nil {
			c.T.Fatal(err)
		}
		if !slices.Contains(location.Replicas, id) {
			return key, location.Replicas
		}
	}
}

// duringPartition isolates the flapping node while f runs, and then waits until it has few hints left.
func (c *flappingCluster) duringPartition(hintsLeft int64, f func(isolated *harness.Conn)) {
	c.network.SetPartition(c.T, netns.LinksBetween([]int{0, 1, 2, 3}, []int{flappingNode})...)
	c.awaitFlappingNode(func(s *api.Status) bool { return len(s.FaultTolerance.Unreachable) == flappingNode })
	f(harness.Connect(c.T, c.Members[flappingNode].Process))
	c.network.SetPartition(c.T)
	c.awaitFlappingNode(func(s *api.Status) bool {
		return len(s.FaultTolerance.Unreachable) == 0 && s.Eventual.Hints <= hintsLeft
	})
}

func (c *flappingCluster) awaitFlappingNode(isDone func(*api.Status) bool) {
	c.T.Helper()
	harness.Eventually(c.T, "the flapping node has the expected status", func() error {
		var s api.Status
		if err := c.Members[flappingNode].GetJSON("/v1/status", &s); err != nil || isDone(&s) {
			return err
		}
		return fmt.Errorf("%+v, %+v", s.FaultTolerance, s.Eventual)
	})
}

// expectLine is ExpectReply without the read of a strong key, which would fail at an isolated node.
func expectLine(t *testing.T, conn *harness.Conn, request, want string) {
	t.Helper()
	if err := conn.SetDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := io.WriteString(conn, request); err != nil {
		t.Fatal(err)
	}
	if got, err := conn.Reader.ReadString('\n'); strings.TrimSpace(got) != want {
		t.Fatalf("%.40q: got %q, %v; want %q", request, got, err, want)
	}
}

func countValues(c *harness.Cluster, key string) int {
	c.T.Helper()
	var item struct{ Siblings []json.RawMessage }
	// Under the race detector, 16 MiB of JSON can take longer than the default timeout.
	out, err := c.RunCLI(c.Members[0], "get", key, "--json", "--timeout", harness.WaitTimeout.String())
	if err != nil || json.Unmarshal([]byte(out), &item) != nil {
		c.T.Fatalf("get %s: %v: %.200s", key, err, out)
	}
	return 1 + len(item.Siblings)
}

// Writes behind a flapping link leave records that can be read, repaired, moved, backed up and restored.
func TestFlappingLinkKeepsRecordsBounded(t *testing.T) {
	harness.RequireFullTier(t)
	c := startFlappingCluster(t)
	first := c.Members[0]
	overwritten, _ := c.findForeignKey("w:set")
	crowded, replicas := c.findForeignKey("w:add")
	added, _ := c.findForeignKey("w:counter")
	vivified, _ := c.findForeignKey("w:limiter")
	count := func(conn *harness.Conn) {
		expectLine(t, conn, "add "+added+" 0 0 1\r\n1\r\n", "STORED")
		expectLine(t, conn, "incr "+added+" 5\r\n", "6")
		expectLine(t, conn, "ma "+vivified+" N0 J1\r\n", "HD")
		expectLine(t, conn, "incr "+vivified+" 5\r\n", "6")
	}
	const fitting = 4 // Siblings of 4 MiB
	for i := range 18 {
		value := fmt.Sprintf("%d\r\n%s\r\n", 4<<20, strings.Repeat(string(rune('a'+i)), 4<<20))
		c.duringPartition(min(int64(i/fitting), 1), func(isolated *harness.Conn) {
			expectLine(t, isolated, "set "+overwritten+" 0 0 "+value, "STORED")
			if i <= fitting {
				expectLine(t, isolated, "add "+crowded+" 0 0 "+value, "STORED")
			}
			if i == 0 {
				count(isolated)
				count(harness.Connect(t, first.Process))
			}
		})
	}
	conn := harness.Connect(t, first.Process)
	expectLine(t, conn, "incr "+added+" 0\r\n", "11")
	expectLine(t, conn, "incr "+vivified+" 0\r\n", "12")
	if n := countValues(c.Cluster, overwritten); n != 1 {
		t.Errorf("successive sets have left %d values", n)
	}
	// The key has one more sibling if its replicas have accepted different hints and then merged them.
	c.AwaitCLIOutput(first, " siblings of ", "status")
	c.AwaitCLIOutput(first, fmt.Sprintf("the key is %q", crowded), "status")
	t.Log(c.MustRunCLI(first, "status"))
	c.MustRunCLI(first, "repair")

	backup := filepath.Join(t.TempDir(), "backup")
	c.MustRunCLI(first, "backup", backup)
	restored := &harness.Cluster{T: t, Flags: largeValueFlags}
	restored.GrowTo(3)
	restored.MustRunCLI(restored.Members[0], "restore", backup)
	if n := countValues(restored, crowded); n < fitting {
		t.Errorf("the restored key has %d values", n)
	}

	leaving := replicas[slices.IndexFunc(replicas, func(id string) bool { return id != c.NodeID(first) })]
	c.MustRunCLI(first, "detach", leaving, "--yes")
	if n := countValues(c.Cluster, crowded); n < fitting {
		t.Errorf("after the detach, the key has %d values", n)
	}
	expectLine(t, conn, "set "+crowded+" 0 0 1\r\nv\r\n", "STORED")
	c.awaitFlappingNode(func(s *api.Status) bool { return s.Eventual.Hints == 0 && len(s.FaultTolerance.Impaired) == 0 })
}
