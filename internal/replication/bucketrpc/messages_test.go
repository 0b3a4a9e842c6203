package bucketrpc_test

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/sweep"
	"unkai/internal/test/nodetest"
)

// loadGoldenMessages returns one request and response of each kind, as earlier releases send them.
// Compressed transfers are omitted, because their bytes depend on the library.
func loadGoldenMessages(t *testing.T) (out [][2]string) {
	t.Helper()
	f, err := os.Open("testdata/messages.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for s := bufio.NewScanner(f); s.Scan(); {
		request, response, ok := strings.Cut(s.Text(), " ")
		if !ok {
			t.Fatalf("%q is not a request and response pair", s.Text())
		}
		out = append(out, [2]string{request, response})
	}
	return out
}

// The same scenario must produce the same bytes as in earlier releases. Scheduling can change a
// response slightly, so the test repeats the scenario a few times.
func TestWireFormatIsStable(t *testing.T) {
	seen := map[[2]string]bool{}
	isMissing := func(m [2]string) bool { return !seen[m] }
	for range 10 {
		if exchangeAll(t, seen); !slices.ContainsFunc(loadGoldenMessages(t), isMissing) {
			return
		}
	}
	for _, m := range loadGoldenMessages(t) {
		if isMissing(m) {
			t.Errorf("request %s with response %s was not sent", m[0], m[1])
		}
	}
}

// exchangeAll runs a scenario that sends each kind of message, and records the messages in seen.
func exchangeAll(t *testing.T, seen map[[2]string]bool) {
	var mu sync.Mutex
	synctest.Test(t, func(t *testing.T) {
		c := nodetest.New(t, 3, 16)
		recordMessages := func(n *nodetest.Node) {
			next := n.Send
			n.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
				response, err := next(ctx, to, request)
				mu.Lock()
				defer mu.Unlock()
				seen[[2]string{hex.EncodeToString(request), hex.EncodeToString(response)}] = err == nil
				return response, err
			}
		}
		for _, n := range c.Nodes {
			recordMessages(n)
		}
		for i := range 20 {
			for _, n := range c.Nodes[i%2:] { // the first node lacks half of the keys
				c.Accept(t, n, fmt.Sprint("key", i), "value", 1<<20)
			}
		}
		c.Accept(t, c.Nodes[0], "lone", "value", 1<<20)
		for _, n := range c.Nodes {
			c.Accept(t, n, "deleted", "", 1<<20)
		}
		c.RebuildTrees(t)
		ctx, cancel := context.WithCancel(t.Context())
		var wg sync.WaitGroup
		for _, n := range c.Nodes {
			wg.Go(func() { n.Run(ctx) })
		}
		time.Sleep(3 * time.Second)
		cancel()
		wg.Wait()
		for _, n := range c.Nodes {
			s := sweep.Sweeper{
				Replica: n.Local, Schedule: n.Local.Sweeps, CheckPurge: n.CanPurge, Now: c.Now.Load, Expire: func([][]byte) {},
				OnError: func(_ kv.Bucket, err error) { t.Error(err) },
			}
			if err := s.Sweep(t.Context(), c.NewCall("deleted").Bucket); err != nil {
				t.Error(err)
			}
		}
		for i := range 3 {
			for _, n := range c.Nodes {
				c.Accept(t, n, fmt.Sprint("long", i), string(bytes.Repeat([]byte("long "), 400)), 1<<20)
			}
		}
		c.StartAttach(t)
		recordMessages(c.Nodes[3])
		c.RunMigrators(t, 3*time.Second)
	})
}
