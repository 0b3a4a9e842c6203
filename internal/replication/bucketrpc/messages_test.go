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
	"unkai/internal/datapath/replica"
	"unkai/internal/nodetest"

	"unkai"
)

// recorded are questions, one of each kind, with the answers to them, as earlier releases
// send them. Records that are compressed are missing: their bytes are the library's.
func recorded(t *testing.T) (out [][2]string) {
	t.Helper()
	f, err := os.Open("testdata/messages.txt")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	for s := bufio.NewScanner(f); s.Scan(); {
		question, answer, ok := strings.Cut(s.Text(), " ")
		if !ok {
			t.Fatalf("%q is no question with its answer", s.Text())
		}
		out = append(out, [2]string{question, answer})
	}
	return out
}

// The same replicas exchange the same messages as in earlier releases, byte for byte. What one
// has heard when another asks it may differ a little: then they do all that again.
func TestMessagesStayAsTheyAre(t *testing.T) {
	seen := map[[2]string]bool{}
	lacks := func(m [2]string) bool { return !seen[m] }
	for range 10 {
		if exchangeAll(t, seen); !slices.ContainsFunc(recorded(t), lacks) {
			return
		}
	}
	for _, m := range recorded(t) {
		if lacks(m) {
			t.Errorf("nobody has asked %s and answered %s", m[0], m[1])
		}
	}
}

// exchangeAll has replicas exchange all kinds of messages.
func exchangeAll(t *testing.T, seen map[[2]string]bool) {
	var mu sync.Mutex
	synctest.Test(t, func(t *testing.T) {
		g := nodetest.New(t, 3, 16)
		note := func(n *nodetest.Node) {
			ask := n.Send
			n.Send = func(ctx context.Context, to unkai.NodeID, q []byte) ([]byte, error) {
				a, err := ask(ctx, to, q)
				mu.Lock()
				defer mu.Unlock()
				seen[[2]string{hex.EncodeToString(q), hex.EncodeToString(a)}] = err == nil
				return a, err
			}
		}
		for _, n := range g.Nodes {
			note(n)
		}
		for i := range 20 {
			for _, n := range g.Nodes[i%2:] { // one lacks half of them
				g.Accept(t, n, fmt.Sprint("key", i), "value", 1<<20)
			}
		}
		g.Accept(t, g.Nodes[0], "lone", "value", 1<<20)
		for _, n := range g.Nodes {
			g.Accept(t, n, "deleted", "", 1<<20)
		}
		g.RebuildTrees(t)
		ctx, cancel := context.WithCancel(t.Context())
		var all sync.WaitGroup
		for _, n := range g.Nodes {
			all.Go(func() { n.Run(ctx) })
		}
		time.Sleep(3 * time.Second)
		cancel()
		all.Wait()
		for _, n := range g.Nodes {
			s := replica.Sweeper{
				Replica: n.Local, CheckPurge: n.CanPurge, Now: g.Now.Load, Expire: func([][]byte) {},
				OnError: func(_ unkai.Bucket, err error) { t.Error(err) },
			}
			if err := s.Sweep(t.Context(), g.NewCall("deleted").Bucket); err != nil {
				t.Error(err)
			}
		}
		for i := range 3 {
			for _, n := range g.Nodes {
				g.Accept(t, n, fmt.Sprint("long", i), string(bytes.Repeat([]byte("long "), 400)), 1<<20)
			}
		}
		g.StartAttach(t)
		note(g.Nodes[3])
		g.RunMigrators(t, 3*time.Second)
	})
}
