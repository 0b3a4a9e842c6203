package node_test

import (
	"bufio"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/topology"
	"unkai/internal/node"
)

// member starts a node of a cluster on ports that are free.
func member(t *testing.T, kind, dir string, join ...string) *node.Node {
	t.Helper()
	return founder(t, topology.MaxFeatureLevel, kind, dir, join...)
}

// founder is a member that begins clusters of a level.
func founder(t *testing.T, level int, kind, dir string, join ...string) *node.Node {
	t.Helper()
	return memberAt(t, "127.0.0.1:0", level, kind, dir, join...)
}

// memberAt is one that others find at an address.
func memberAt(t *testing.T, addr string, level int, kind, dir string, join ...string) *node.Node {
	t.Helper()
	cfg := node.DefaultConfig()
	cfg.FeatureLevel = level
	cfg.DataDir, cfg.Store, cfg.Join = dir, kind, join
	cfg.Listen, cfg.Peer, cfg.HTTP = "127.0.0.1:0", addr, "127.0.0.1:0"
	cfg.MemoryBytes, cfg.CacheBytes, cfg.Buckets, cfg.RequestTimeout = 64<<20, 8<<20, 64, unhurried
	cfg.Log = slog.New(slog.DiscardHandler)
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	n, err := startNode(ctx, t, cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { stop(t, n) })
	return n
}

func nodes(t testing.TB, n *node.Node) api.NodeList {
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

// settled waits until so many nodes are attached and nothing moves any more.
func settled(t *testing.T, want int, all ...*node.Node) api.NodeList {
	t.Helper()
	until := time.Now().Add(patience)
	for {
		ready := true
		var seen api.NodeList
		for _, n := range all {
			seen = nodes(t, n)
			attached := 0
			for _, m := range seen.Nodes {
				if m.State == "attached" && m.Replicas > 0 {
					attached++
				}
			}
			ready = ready && attached == want && seen.Migrating == 0 && seen.Job == nil && seen.ToleratedFailures >= (min(want, 3)-1)/2 && seen.Epoch == nodes(t, all[0]).Epoch
		}
		if ready {
			return seen
		}
		if time.Now().After(until) {
			t.Fatalf("%d nodes are not attached: %+v", want, seen)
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
	c := visited(t, n)
	t.Cleanup(func() { _ = c.Close() })
	return &client{t, c, bufio.NewReader(c)}
}

func (c *client) line(send string) string {
	c.t.Helper()
	defer checkLatency(c.t, send)()
	if err := c.c.SetDeadline(time.Now().Add(patience)); err != nil {
		c.t.Fatal(err)
	}
	if _, err := io.WriteString(c.c, send); err != nil {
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
	if got := c.line(fmt.Sprintf("set %s 0 0 %d\r\n%s\r\n", key, len(value), value)); got != "STORED" {
		c.t.Fatalf("set %s: %s", key, got)
	}
}

func (c *client) get(key string) string {
	c.t.Helper()
	head := c.line("get " + key + "\r\n")
	if head == "END" {
		return ""
	}
	if !strings.HasPrefix(head, "VALUE ") {
		c.t.Fatalf("get %s: %s", key, head)
	}
	value := c.line("")
	if end := c.line(""); end != "END" {
		c.t.Fatalf("get %s: %s", key, end)
	}
	return value
}

func (c *client) fill(from, to int) {
	c.t.Helper()
	for i := from; i < to; i++ {
		c.set(fmt.Sprint("key", i), fmt.Sprint("value", i))
	}
}

func (c *client) check(to int) {
	c.t.Helper()
	for i := range to {
		if got, want := c.get(fmt.Sprint("key", i)), fmt.Sprint("value", i); got != want {
			c.t.Fatalf("key%d is %q, want %q", i, got, want)
		}
	}
}

// Nodes join one that holds data already; nothing is lost by it, and any node
// answers for any key.
func TestNodesJoin(t *testing.T) {
	t.Parallel()
	for _, kind := range []string{node.StoreMemory, node.StoreDisk} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			all := []*node.Node{member(t, kind, t.TempDir())}
			dial(t, all[0]).fill(0, 100)
			for i := 1; i < 4; i++ {
				all = append(all, member(t, kind, t.TempDir(), all[0].PeerAddr()))
				dial(t, all[i]).fill(100*i, 100*i+100) // while it joins
				seen := settled(t, i+1, all...)
				if want := []int{0, 0, 1, 1}[i]; seen.ToleratedFailures != want {
					t.Errorf("%d nodes survive %d failures, want %d", i+1, seen.ToleratedFailures, want)
				}
				for _, n := range all {
					dial(t, n).check(100*i + 100)
				}
			}
			a, b := dial(t, all[0]), dial(t, all[3])
			a.set("n", "0")
			for range 50 {
				a.line("incr n 1\r\n")
				b.line("incr n 1\r\n")
			}
			if got := b.get("n"); got != "100" {
				t.Errorf("100 times incr by two nodes: %s", got)
			}
			if got := b.line("delete key7\r\n"); got != "DELETED" {
				t.Error(got)
			}
			if got := a.get("key7"); got != "" {
				t.Errorf("deleted by another node: %q", got)
			}
			if got := a.line("flush_all\r\n"); got != "OK" {
				t.Error(got)
			}
			if got := b.get("key9"); got != "" {
				t.Errorf("flushed by another node: %q", got)
			}
		})
	}
}

// members are three nodes of one cluster, and their directories.
func members(t *testing.T, kind string) (dirs []string, all []*node.Node) {
	t.Helper()
	dirs = []string{t.TempDir(), t.TempDir(), t.TempDir()}
	all = []*node.Node{member(t, kind, dirs[0])}
	for _, dir := range dirs[1:] {
		all = append(all, member(t, kind, dir, all[0].PeerAddr()))
	}
	settled(t, 3, all...)
	return dirs, all
}

// All nodes stop, and start again at other addresses: one of the new ones is
// enough for them to find each other.
func TestAllAddressesChange(t *testing.T) {
	t.Parallel()
	dirs, all := members(t, node.StoreDisk)
	dial(t, all[0]).fill(0, 100)
	for _, n := range all {
		stop(t, n)
	}
	first := member(t, node.StoreDisk, dirs[2])
	again := []*node.Node{first, member(t, node.StoreDisk, dirs[0], first.PeerAddr()), member(t, node.StoreDisk, dirs[1], first.PeerAddr())}
	settled(t, 3, again...)
	for _, n := range again {
		c := dial(t, n)
		c.check(100)
		c.set("after", "it")
	}
}

// One that knows nobody's address any more is found by those that are told its own, also when
// they have long found each other.
func TestAllAddressesChangeAndOneComesLate(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dirs, all := members(t, node.StoreDisk)
		for _, n := range all {
			stop(t, n)
		}
		late, err := listenTCP(t, lasting())
		if err != nil {
			t.Fatal(err)
		}
		addr := late.Addr().String()
		if err := late.Close(); err != nil {
			t.Fatal(err)
		}
		first := member(t, node.StoreDisk, dirs[0], addr)
		second := member(t, node.StoreDisk, dirs[1], first.PeerAddr(), addr)
		dial(t, second).set("before", "it")
		settled(t, 3, first, second, memberAt(t, addr, topology.MaxFeatureLevel, node.StoreDisk, dirs[2]))
	})
}

// A node whose memory was lost comes back as a new incarnation, gets its share
// again, and then counts for its keys: another one may fail.
func TestAMemoryNodeComesBackEmpty(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dirs, all := members(t, node.StoreMemory)
		dial(t, all[0]).fill(0, 200)
		stop(t, all[1])
		dial(t, all[2]).fill(200, 300)
		back := member(t, node.StoreMemory, dirs[1], all[0].PeerAddr())
		seen := settled(t, 3, all[0], back, all[2])
		reborn := 0
		for _, m := range seen.Nodes {
			if m.Incarnation == 2 {
				reborn++
			}
		}
		if reborn != 1 {
			t.Errorf("%+v", seen.Nodes)
		}
		stop(t, all[2])
		dial(t, back).check(300)
		dial(t, all[0]).check(300)
	})
}

// A node alone that lost its memory keeps its seat, and makes no cas unique again
// that it made before.
func TestUniquesGoOnAfterARestart(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		unique := func() string {
			n := member(t, node.StoreMemory, dir)
			line := dial(t, n).line("ms k 1 c\r\nv\r\n")
			if top := nodes(t, n); top.Nodes[0].Incarnation != 1 {
				t.Errorf("incarnation %d", top.Nodes[0].Incarnation)
			}
			stop(t, n)
			return line
		}
		seen := map[string]bool{}
		for range 3 {
			u := unique()
			if seen[u] {
				t.Errorf("%s was given twice", u)
			}
			seen[u] = true
		}
	})
}
