package integration_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// startMember starts a cluster node on free ports.
func startMember(t *testing.T, kind, dir string, join ...string) *node.Node {
	t.Helper()
	return startMemberAtLevel(t, topology.MaxFeatureLevel, kind, dir, join...)
}

// startMemberAtLevel is like startMember, but bootstraps a cluster at the given feature level.
func startMemberAtLevel(t *testing.T, level int, kind, dir string, join ...string) *node.Node {
	t.Helper()
	return startMemberAt(t, "127.0.0.1:0", level, kind, dir, join...)
}

// startMemberAt is like startMemberAtLevel, but uses addr as the peer address.
func startMemberAt(t *testing.T, addr string, level int, kind, dir string, join ...string) *node.Node {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.FeatureLevel = level
	cfg.DataDir, cfg.Store, cfg.Join = dir, kind, join
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", addr, "127.0.0.1:0"
	cfg.MemoryBytes, cfg.CacheBytes, cfg.Buckets, cfg.RequestTimeout = 64<<20, 8<<20, 64, testRequestTimeout
	cfg.Log = slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	n, err := startNode(ctx, t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func fetchNodes(t testing.TB, n *node.Node) api.NodeList {
	t.Helper()
	resp, err := httpClient(t).Get("http://" + n.HTTPAddr().String() + "/v1/nodes")
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	b, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	var out api.NodeList
	if err := json.Unmarshal(b, &out); err != nil {
		t.Fatalf("%s: %v", b, err)
	}
	return out
}

// awaitSettled waits until want nodes are attached and no bucket is migrating.
func awaitSettled(t *testing.T, want int, all ...*node.Node) api.NodeList {
	t.Helper()
	until := time.Now().Add(testTimeout)
	for {
		ready := true
		var list api.NodeList
		for _, n := range all {
			if slices.ContainsFunc(all, (*node.Node).IsWaiting) {
				ready = false
				break
			}
			list = fetchNodes(t, n)
			attached := 0
			for _, m := range list.Nodes {
				if m.State == "attached" && m.Replicas > 0 {
					attached++
				}
			}
			ready = ready && attached == want && list.Migrating == 0 && list.Job == nil && list.ToleratedFailures >= (min(want, 3)-1)/2 && list.Epoch == fetchNodes(t, all[0]).Epoch
		}
		if ready {
			return list
		}
		if time.Now().After(until) {
			t.Fatalf("want %d attached nodes, got %+v", want, list)
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// client speaks memcached's text protocol.
type client struct {
	t *testing.T
	c net.Conn
	r *bufio.Reader
}

func dial(t *testing.T, n *node.Node) *client {
	t.Helper()
	c := connectClient(t, n)
	t.Cleanup(func() { _ = c.Close() })
	return &client{t, c, bufio.NewReader(c)}
}

// roundTrip sends request, which may be empty, and returns the next line of the reply.
func (c *client) roundTrip(request string) string {
	c.t.Helper()
	defer checkLatency(c.t, request)()
	if err := c.c.SetDeadline(time.Now().Add(testTimeout)); err != nil {
		c.t.Fatal(err)
	}
	if _, err := io.WriteString(c.c, request); err != nil {
		c.t.Fatal(err)
	}
	line, err := c.r.ReadString('\n')
	if err != nil {
		c.t.Fatal(err)
	}
	return strings.TrimRight(line, "\r\n")
}

func (c *client) set(key, value string) {
	c.t.Helper()
	if got := c.roundTrip(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)); got != "STORED" {
		c.t.Fatalf("set %s: %s", key, got)
	}
}

func (c *client) get(key string) string {
	c.t.Helper()
	head := c.roundTrip("get " + key + "\r\n")
	if head == "END" {
		return ""
	}
	if !strings.HasPrefix(head, "VALUE ") {
		c.t.Fatalf("get %s: %s", key, head)
	}
	value := c.roundTrip("")
	if end := c.roundTrip(""); end != "END" {
		c.t.Fatalf("get %s: %s", key, end)
	}
	return value
}

func (c *client) fillKeys(from, to int) {
	c.t.Helper()
	for i := from; i < to; i++ {
		c.set(fmt.Sprint("key", i), fmt.Sprint("value", i))
	}
}

func (c *client) checkKeys(to int) {
	c.t.Helper()
	for i := range to {
		if got, want := c.get(fmt.Sprint("key", i)), fmt.Sprint("value", i); got != want {
			c.t.Fatalf("key%d is %q, want %q", i, got, want)
		}
	}
}

// Nodes join a node that already holds data. No data is lost, and every node serves every key.
func TestNodesJoin(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{node.StoreMemory, node.StoreDisk} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			all := []*node.Node{startMember(t, kind, t.TempDir())}
			dial(t, all[0]).fillKeys(0, 100)
			for i := 1; i < 4; i++ {
				all = append(all, startMember(t, kind, t.TempDir(), all[0].PeerAddr()))
				dial(t, all[i]).fillKeys(100*i, 100*i+100) // While the node joins
				list := awaitSettled(t, i+1, all...)
				if want := []int{0, 0, 1, 1}[i]; list.ToleratedFailures != want {
					t.Errorf("%d nodes tolerate %d failures, want %d", i+1, list.ToleratedFailures, want)
				}
				for _, n := range all {
					dial(t, n).checkKeys(100*i + 100)
				}
			}
			a, b := dial(t, all[0]), dial(t, all[3])
			a.set("n", "0")
			for range 50 {
				a.roundTrip("incr n 1\r\n")
				b.roundTrip("incr n 1\r\n")
			}
			if got := b.get("n"); got != "100" {
				t.Errorf("got %s after 100 increments on two nodes", got)
			}
			if got := b.roundTrip("delete key7\r\n"); got != "DELETED" {
				t.Error(got)
			}
			if got := a.get("key7"); got != "" {
				t.Errorf("deleted by another node: %q", got)
			}
			if got := a.roundTrip("flush_all\r\n"); got != "OK" {
				t.Error(got)
			}
			if got := b.get("key9"); got != "" {
				t.Errorf("flushed by another node: %q", got)
			}
		})
	}
}

// startThreeMembers starts a three-node cluster and returns its data directories and nodes.
func startThreeMembers(t *testing.T, kind string) (dirs []string, all []*node.Node) {
	t.Helper()
	dirs = []string{t.TempDir(), t.TempDir(), t.TempDir()}
	all = []*node.Node{startMember(t, kind, dirs[0])}
	for _, dir := range dirs[1:] {
		all = append(all, startMember(t, kind, dir, all[0].PeerAddr()))
	}
	awaitSettled(t, 3, all...)
	return dirs, all
}

// All nodes restart at new addresses. One new address is enough for them to find each other.
func TestAllAddressesChange(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dirs, all := startThreeMembers(t, node.StoreDisk)
	dial(t, all[0]).fillKeys(0, 100)
	for _, n := range all {
		stop(t, n)
	}
	first := startMember(t, node.StoreDisk, dirs[2])
	again := []*node.Node{first, startMember(t, node.StoreDisk, dirs[0], first.PeerAddr()), startMember(t, node.StoreDisk, dirs[1], first.PeerAddr())}
	awaitSettled(t, 3, again...)
	for _, n := range again {
		c := dial(t, n)
		c.checkKeys(100)
		c.set("after", "it")
	}
}

// A node that knows no current address is found by the nodes that have its address in --join, even
// if they found each other much earlier.
func TestAllAddressesChangeAndOneNodeStartsLate(t *testing.T) {
	testenv.SkipIfShort(t)
	runVirtual(t, func(t *testing.T) {
		dirs, all := startThreeMembers(t, node.StoreDisk)
		for _, n := range all {
			stop(t, n)
		}
		late, err := listenTCP(t, stableAddr())
		if err != nil {
			t.Fatal(err)
		}
		addr := late.Addr().String()
		if err := late.Close(); err != nil {
			t.Fatal(err)
		}
		first := startMember(t, node.StoreDisk, dirs[0], addr)
		second := startMember(t, node.StoreDisk, dirs[1], first.PeerAddr(), addr)
		dial(t, second).set("before", "it")
		awaitSettled(t, 3, first, second, startMemberAt(t, addr, topology.MaxFeatureLevel, node.StoreDisk, dirs[2]))
	})
}

// A restarted memory node rejoins as a new incarnation and receives its buckets again. The cluster
// then tolerates the failure of another node.
func TestMemoryNodeRejoinsEmpty(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dirs, all := startThreeMembers(t, node.StoreMemory)
		dial(t, all[0]).fillKeys(0, 200)
		stop(t, all[1])
		dial(t, all[2]).fillKeys(200, 300)
		back := startMember(t, node.StoreMemory, dirs[1], all[0].PeerAddr())
		list := awaitSettled(t, 3, all[0], back, all[2])
		rejoined := 0
		for _, m := range list.Nodes {
			if m.Incarnation == 2 {
				rejoined++
			}
		}
		if rejoined != 1 {
			t.Errorf("%+v", list.Nodes)
		}
		stop(t, all[2])
		dial(t, back).checkKeys(300)
		dial(t, all[0]).checkKeys(300)
	})
}

// A single memory node keeps its seat across restarts and never reuses a CAS value.
func TestCASValuesStayUniqueAcrossRestarts(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		unique := func() string {
			n := startMember(t, node.StoreMemory, dir)
			line := dial(t, n).roundTrip("ms k 1 c\r\nv\r\n")
			if top := fetchNodes(t, n); top.Nodes[0].Incarnation != 1 {
				t.Errorf("incarnation %d", top.Nodes[0].Incarnation)
			}
			stop(t, n)
			return line
		}
		issued := map[string]bool{}
		for range 3 {
			u := unique()
			if issued[u] {
				t.Errorf("%s was issued twice", u)
			}
			issued[u] = true
		}
	})
}
