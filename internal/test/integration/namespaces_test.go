package integration_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/node"
)

// The consistency mode of an empty namespace can change in both directions. Deleted keys neither
// block the change nor reappear.
func TestModeChangesOnlyWhileEmpty(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		a := startMember(t, node.StoreMemory, t.TempDir())
		b := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		c := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		awaitSettled(t, 3, a, b, c)
		set := api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1}
		remove := api.NamespaceRequest{Action: "remove", Prefix: "cart:"}
		conn := dial(t, b)
		for round, req := range []api.NamespaceRequest{set, remove, set} {
			for i := range 5 {
				conn.set(fmt.Sprint("cart:", i), fmt.Sprint("in round ", round))
			}
			conn.set("car", "another namespace's")
			// The keys may not have reached every replica yet.
			if _, err := b.Operator().SetNamespace(t.Context(), req); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), `keys start with "cart:"`) {
				t.Fatalf("round %d, with keys: %v", round, err)
			}
			for i := range 5 {
				if got := conn.get(fmt.Sprint("cart:", i)); got != fmt.Sprint("in round ", round) {
					t.Errorf("round %d: got %q after the rejected change", round, got)
				}
				if got := conn.roundTrip(fmt.Sprintf("delete cart:%d\r\n", i)); got != "DELETED" {
					t.Fatal(got)
				}
			}
			if all := setNamespace(t, b, req); len(all.Namespaces) != 1+(round+1)%2 {
				t.Fatalf("round %d: %+v", round, all)
			}
			for i := range 5 {
				if got := conn.get(fmt.Sprint("cart:", i)); got != "" {
					t.Errorf("round %d: %q was deleted", round, got)
				}
			}
		}
		for i := range 5 {
			conn.set(fmt.Sprint("cart:", i), "12")
		}
		for until := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
			all, err := c.Operator().Namespaces(t.Context())
			if err != nil || len(all.Namespaces) != 2 {
				t.Fatalf("%+v, %v", all, err)
			}
			carts, others := all.Namespaces[1], all.Namespaces[0]
			if carts.Keys == 5 && carts.Bytes == 5*(6+2) && carts.Operations >= 5 && carts.ToleratedFailures == 2 && others.Keys == 1 && others.ToleratedFailures == 1 {
				break
			}
			if time.Now().After(until) {
				t.Fatalf("not all keys are counted: %+v", all)
			}
		}
		for _, req := range []api.NamespaceRequest{
			{Action: "set", Prefix: "cart:", R: 4, W: 1}, {Action: "remove", Prefix: "x"},
			{Action: "set", Prefix: "a b", R: 1, W: 1}, {Action: "set", Prefix: "\xff", R: 1, W: 1}, {Prefix: "x"},
		} {
			if _, err := a.Operator().SetNamespace(t.Context(), req); !errors.Is(err, api.ErrBadRequest) {
				t.Errorf("%+v: %v", req, err)
			}
		}
		setNamespace(t, a, api.NamespaceRequest{Action: "set", Prefix: "stock:", R: 1, W: 3})
		conn.set("stock:1", "of three nodes")
		stop(t, c)
		if got := conn.roundTrip("set stock:1 0 0 1\r\n2\r\n"); got == "STORED" || conn.get("stock:1") != "of three nodes" {
			t.Errorf("with W=3 and two nodes: %s", got)
		}
		conn.set("car", "of two nodes")
		if _, err := a.Operator().SetNamespace(t.Context(), remove); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), c.ID().String()) {
			t.Errorf("without %v: %v", c.ID(), err)
		}
	})
}

// While the consistency mode changes, each operation either fails or is correct: stored values are
// readable, and deleted keys stay deleted.
func TestModeChangeLosesNoWrites(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		a := startMember(t, node.StoreMemory, t.TempDir())
		b := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		c := startMember(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		awaitSettled(t, 3, a, b, c)
		done, stored := make(chan struct{}), make([]int, 3)
		var tries atomic.Int64
		var writers sync.WaitGroup
		for writer, n := range []*node.Node{a, b, c} {
			// Bypass memcached, which closes the connection after a failed read. On a busy machine,
			// nodes may briefly consider each other dead.
			inDoubt := false // An earlier operation may still take effect
			do := func(kind kv.Kind, value string) kv.Result {
				var b kv.Batch
				op := b.Add()
				op.Kind, op.Key, op.Value = kind, fmt.Append(nil, "cart:", writer), []byte(value)
				for len(b.Results) == 0 {
					n.Do(&b)
				}
				time.Sleep(time.Millisecond) // a local failure takes no virtual time
				inDoubt = inDoubt || b.Results[0].Status == kv.InDoubt
				return b.Results[0]
			}
			writers.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-done:
						return
					default:
					}
					value := fmt.Sprint(i)
					if do(kv.Set, value).Status != kv.OK {
						continue
					}
					stored[writer]++
					// The mode cannot change while the key exists, so every read must find it.
					for range 3 {
						if r := do(kv.Get, ""); !inDoubt && r.Status == kv.Miss || !inDoubt && r.Status == kv.OK && string(r.Item.Value) != value {
							t.Errorf("cart:%d is %q (%v), and was stored as %q", writer, r.Item.Value, r.Status, value)
						}
					}
					for {
						if r := do(kv.Delete, ""); r.Status == kv.OK || r.Status == kv.Miss {
							break
						}
					}
					// Pause longer after each failed change, or the namespace might never be empty.
					time.Sleep(time.Duration(i%7) * time.Duration(tries.Load()) * 5 * time.Millisecond)
				}
			})
		}
		changed := 0
		for until := time.Now().Add(testTimeout); changed < 4 && time.Now().Before(until); {
			// With W=2, a node reads its own writes even during a brief failover.
			req := api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 2}
			if changed%2 == 1 {
				req = api.NamespaceRequest{Action: "remove", Prefix: "cart:"}
			}
			tries.Add(1)
			switch _, err := b.Operator().SetNamespace(t.Context(), req); {
			case err == nil:
				changed++
				tries.Store(0)
			case !errors.Is(err, api.ErrConflict):
				t.Error(err)
			}
		}
		close(done)
		writers.Wait()
		if changed < 4 || min(stored[0], stored[1], stored[2]) == 0 {
			t.Errorf("got %d mode changes and %v sets", changed, stored)
		}
	})
}
