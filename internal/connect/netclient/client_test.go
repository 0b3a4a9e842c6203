package netclient

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/routes"
)

// Replies that make a fake server misbehave.
const (
	hangUp = "hang up"
	pause  = "pause" // Stop responding on all connections
)

// fakeCluster is a set of scripted servers on an in-memory network.
type fakeCluster struct {
	mu         sync.Mutex
	table      *routes.Table
	replies    map[string][]string // By address; the last reply repeats
	foreign    string              // The address of a server of another cluster
	handshake  string              // If set, the foreign server's reply to "extensions on"
	generation int                 // Connections of an earlier generation drop all packets
	paused     map[string]bool
	received   []string // The address that received each operation
}

func (f *fakeCluster) dial(_ context.Context, addr string) (net.Conn, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replies[addr] == nil {
		return nil, errors.New("connection refused")
	}
	client, server := net.Pipe()
	generation := f.generation
	go func() {
		defer func() { _ = server.Close() }()
		for lines := bufio.NewScanner(server); lines.Scan(); {
			reply := f.pickReply(addr, lines.Text(), generation)
			if reply == pause {
				continue
			}
			if reply == hangUp {
				return
			}
			if _, err := io.WriteString(server, reply+"\r\n"); err != nil {
				return
			}
		}
	}()
	return client, nil
}

func (f *fakeCluster) pickReply(addr, line string, generation int) string {
	f.mu.Lock()
	defer f.mu.Unlock()
	switch command, _, _ := strings.Cut(line, " "); {
	case f.paused[addr], generation != f.generation:
		return pause
	case command == "extensions" && addr == f.foreign:
		return cmp.Or(f.handshake, "OK @1000 8 4 0")
	case command == "stats" && f.handshake == "ERROR":
		return "END"
	case command == "stats":
		return "STAT unkai_cluster 8\r\nEND"
	case command == "extensions":
		return "OK @1000 7 4 0"
	case command == "mn":
		return "MN"
	case command == "routes":
		block, err := json.Marshal(f.table)
		if err != nil {
			return hangUp
		}
		return fmt.Sprintf("VA %d\r\n%s", len(block), block)
	}
	reply := f.replies[addr][0]
	if len(f.replies[addr]) > 1 {
		f.replies[addr] = f.replies[addr][1:]
	}
	f.received, f.paused[addr] = append(f.received, addr), reply == pause
	return reply
}

// setReplicas gives every bucket the same replicas: 0 is a:1, and 1 is b:1.
func (f *fakeCluster) setReplicas(epoch uint32, replicas ...int) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.table = &routes.Table{
		Epoch: epoch, Seed: 7, Buckets: slices.Repeat([][]int{replicas}, ring.MinBuckets),
		Nodes: []routes.Node{{Host: "a", Port: 1, Live: true}, {Host: "b", Port: 1, Live: true}},
	}
}

func (f *fakeCluster) takeReceived() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	received := strings.Join(f.received, " ")
	f.received = nil
	return received
}

// startFakes returns a client of a:1 and b:1, which respond with the given replies.
func startFakes(t *testing.T, seeds, a, b []string) (*Client, *fakeCluster) {
	t.Helper()
	f := &fakeCluster{replies: map[string][]string{"a:1": a, "b:1": b}, paused: map[string]bool{}}
	f.setReplicas(1, 0, 1)
	c, err := Dial(t.Context(), Config{Addrs: seeds, Dial: f.dial})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	synctest.Wait()
	return c, f
}

func runOp(ctx context.Context, c *Client, kind kv.Kind) kv.Result {
	b := kv.Batch{Ops: []kv.Op{{Kind: kind, Key: []byte("k")}}}
	c.Do(ctx, &b)
	synctest.Wait()
	return b.Results[0]
}

func TestOnlySafeOperationsAreRetried(t *testing.T) {
	for _, test := range []struct {
		kind      kv.Kind
		reply     string
		want      kv.Status
		receivers string
	}{
		{kv.Delete, "SERVER_ERROR not applied: overloaded", kv.Miss, "a:1 b:1"},
		{kv.Delete, "CLOSING", kv.Miss, "a:1 b:1"},
		{kv.Delete, "SERVER_ERROR not applied: user joe may not write this key", kv.Failed, "a:1"},
		{kv.Delete, "SERVER_ERROR in doubt: timeout", kv.InDoubt, "a:1"},
		{kv.Delete, "SERVER_ERROR something new", kv.InDoubt, "a:1"},
		{kv.Delete, "garbage", kv.InDoubt, "a:1"},
		{kv.Delete, hangUp, kv.InDoubt, "a:1"},
		{kv.Delete, pause, kv.InDoubt, "a:1"},
		{kv.Get, "SERVER_ERROR in doubt: timeout", kv.Miss, "a:1 b:1"},
		{kv.Get, hangUp, kv.Miss, "a:1 b:1"},
		{kv.Get, pause, kv.Miss, "a:1 b:1"},
	} {
		t.Run(test.kind.String()+" "+test.reply, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, f := startFakes(t, []string{"a:1", "b:1"}, []string{test.reply}, []string{"NF"})
				start := time.Now()
				res := runOp(t.Context(), c, test.kind)
				if got := f.takeReceived(); res.Status != test.want || got != test.receivers {
					t.Errorf("status %d (%v) from %q, want %d from %q", res.Status, res.Err, got, test.want, test.receivers)
				}
				if d := time.Since(start); test.want == kv.Miss && d > time.Second {
					t.Errorf("failover took %v", d)
				}
			})
		})
	}
}

func TestCancelledWriteIsInDoubtOnlyIfSent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, _ := startFakes(t, []string{"a:1"}, []string{pause}, nil)
		// The second write waits for the handshake of a new connection.
		for _, want := range []kv.Status{kv.InDoubt, kv.Failed} {
			ctx, cancel := context.WithTimeout(t.Context(), 10*time.Millisecond)
			if res := runOp(ctx, c, kv.Delete); res.Status != want || !errors.Is(res.Err, context.DeadlineExceeded) {
				t.Errorf("status %d (%v), want %d", res.Status, res.Err, want)
			}
			cancel()
		}
	})
}

func TestWriteEndsWhenTheClusterReportsItsNodeDown(t *testing.T) {
	// The source of the table may never have learned the address of a node that is down.
	for _, reported := range []routes.Node{{Host: "a", Port: 1}, {}} {
		synctest.Test(t, func(t *testing.T) {
			c, f := startFakes(t, []string{"b:1"}, []string{pause}, []string{"NF"})
			runOp(t.Context(), c, kv.Delete) // Starts the liveness check of a:1
			f.mu.Lock()
			f.table.Nodes[0] = reported
			f.mu.Unlock()
			start := time.Now()
			if res := runOp(t.Context(), c, kv.Delete); res.Status != kv.InDoubt || time.Since(start) > 4*routesInterval {
				t.Errorf("%+v: status %d (%v) after %v", reported, res.Status, res.Err, time.Since(start))
			}
		})
	}
}

func TestRoutesAreFollowed(t *testing.T) {
	for foreign, want := range map[string]string{"": "b:1", "b:1": "a:1"} {
		synctest.Test(t, func(t *testing.T) {
			c, f := startFakes(t, []string{"a:1"}, []string{"NF"}, []string{"NF"})
			f.foreign = foreign
			f.setReplicas(2, 1, 0)
			time.Sleep(2 * routesInterval)
			runOp(t.Context(), c, kv.Delete) // Starts the liveness check of b:1
			f.takeReceived()
			runOp(t.Context(), c, kv.Delete)
			if got := f.takeReceived(); got != want {
				t.Errorf("foreign server %q: the write went to %q, want %q", foreign, got, want)
			}
		})
	}
}

func TestExpiryForOldServers(t *testing.T) {
	const day = 24 * 60 * 60 * 1000
	synctest.Test(t, func(t *testing.T) {
		server := serverInfo{time: 1_800_000_000_000, readAt: time.Now()}
		for expiry, want := range map[int64]string{
			0: "0", -1: "1", -30 * day: "2592000", -31 * day: "1802678401",
			1: "-1", 1_900_000_000_001: "1900000001", year2100 * 1000: "4294967296",
		} {
			if got := string(server.appendExpiry(nil, expiry)); got != want {
				t.Errorf("expiry %d is sent as %s, want %s", expiry, got, want)
			}
		}
	})
}

// A server treats mg as a touch only if it returns no fields. Otherwise the user needs the read
// permission too.
func TestTouchRequestsNoFields(t *testing.T) {
	server := serverInfo{extended: true}
	got := string(server.appendOp(nil, &kv.Op{Kind: kv.Touch, Key: []byte("k"), Expiry: -1500}))
	if want := "mg k T1500ms\r\n"; got != want {
		t.Errorf("sent %q, want %q", got, want)
	}
}

func TestSiblingCountIsLimited(t *testing.T) {
	for count, isValid := range map[int]bool{1 + kv.MaxBeside: true, 2 + kv.MaxBeside: false} {
		r := replyReader{Reader: bufio.NewReader(strings.NewReader(fmt.Sprintf("HD V%d\r\n", count)))}
		if _, err := r.readResult(&kv.Op{Kind: kv.Set}); (err == nil) != isValid {
			t.Errorf("%d stored values: error %v", count, err)
		}
	}
}

func FuzzReplies(f *testing.F) {
	for _, seed := range []string{
		"VA 1 c2 f3 t@4\r\nx\r\n", "VA 12 c2\r\n1 0 0 0\r\nx\r\n\r\n", "VA 9\r\n9 0 0 9\r\n\r\n", "HD V0 t\r\n",
		"KEY aw== 1 0 @5 6\r\nx\r\nNEXT 7\r\n", "VA 2\r\n{}\r\n", "STAT time 5\r\nEND\r\n", "SERVER_ERROR x\r\n",
	} {
		f.Add(seed, true)
	}
	f.Fuzz(func(t *testing.T, reply string, extended bool) {
		newReader := func() *replyReader {
			return &replyReader{Reader: bufio.NewReader(strings.NewReader(reply)), server: serverInfo{extended: extended}}
		}
		for _, op := range []kv.Op{{}, {Siblings: true, Kept: true}, {Kind: kv.Set}, {Kind: kv.Increment}} {
			if res, err := newReader().readResult(&op); err == nil && res.Status == kv.Unanswered {
				t.Errorf("%v: neither a result nor an error", op.Kind)
			}
		}
		_, _ = newReader().readPage(true) // These must only not panic
		_, _ = newReader().readRoutes()
	})
}
