package node_test

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/node"
)

// What is promised of keys changes while there are none, and back; what was deleted before does
// not stand in the way, nor come back.
func TestNamespaceChangesWhileItIsEmpty(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a := member(t, node.StoreMemory, t.TempDir())
		b := member(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		c := member(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		settled(t, 3, a, b, c)
		set := api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 1}
		remove := api.NamespaceRequest{Action: "remove", Prefix: "cart:"}
		at := dial(t, b)
		for round, wish := range []api.NamespaceRequest{set, remove, set} {
			for i := range 5 {
				at.set(fmt.Sprint("cart:", i), fmt.Sprint("in round ", round))
			}
			at.set("car", "another namespace's")
			// No replica need have all of them yet.
			if _, err := b.Operator().SetNamespace(t.Context(), wish); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), `keys start with "cart:"`) {
				t.Fatalf("round %d, with keys: %v", round, err)
			}
			for i := range 5 {
				if got := at.get(fmt.Sprint("cart:", i)); got != fmt.Sprint("in round ", round) {
					t.Errorf("round %d: %q after it was refused", round, got)
				}
				if got := at.line(fmt.Sprintf("delete cart:%d\r\n", i)); got != "DELETED" {
					t.Fatal(got)
				}
			}
			if all := promise(t, b, wish); len(all.Namespaces) != 1+(round+1)%2 {
				t.Fatalf("round %d: %+v", round, all)
			}
			for i := range 5 {
				if got := at.get(fmt.Sprint("cart:", i)); got != "" {
					t.Errorf("round %d: %q was deleted", round, got)
				}
			}
		}
		for i := range 5 {
			at.set(fmt.Sprint("cart:", i), "12")
		}
		for until := time.Now().Add(patience); ; time.Sleep(20 * time.Millisecond) {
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
		for _, wish := range []api.NamespaceRequest{
			{Action: "set", Prefix: "cart:", R: 4, W: 1}, {Action: "remove", Prefix: "x"},
			{Action: "set", Prefix: "a b", R: 1, W: 1}, {Action: "set", Prefix: "\xff", R: 1, W: 1}, {Prefix: "x"},
		} {
			if _, err := a.Operator().SetNamespace(t.Context(), wish); !errors.Is(err, api.ErrBadRequest) {
				t.Errorf("%+v: %v", wish, err)
			}
		}
		promise(t, a, api.NamespaceRequest{Action: "set", Prefix: "stock:", R: 1, W: 3})
		at.set("stock:1", "of three nodes")
		stop(t, c)
		if got := at.line("set stock:1 0 0 1\r\n2\r\n"); got == "STORED" || at.get("stock:1") != "of three nodes" {
			t.Errorf("with W=3 and two nodes: %s", got)
		}
		at.set("car", "of two nodes")
		if _, err := a.Operator().SetNamespace(t.Context(), remove); !errors.Is(err, api.ErrConflict) || !strings.Contains(err.Error(), c.ID().String()) {
			t.Errorf("without %v: %v", c.ID(), err)
		}
	})
}

// Whoever writes while the regime changes gets an error, or is right: what was stored is there,
// and what was deleted stays so.
func TestNothingIsLostWhileTheRegimeChanges(t *testing.T) {
	virtual(t, func(t *testing.T) {
		a := member(t, node.StoreMemory, t.TempDir())
		b := member(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		c := member(t, node.StoreMemory, t.TempDir(), a.PeerAddr())
		settled(t, 3, a, b, c)
		done, stored := make(chan struct{}), make([]int, 3)
		var tries atomic.Int64
		var writers sync.WaitGroup
		for who, n := range []*node.Node{a, b, c} {
			// Without a connection, which a failed read ends: on a busy machine nodes may take
			// each other for dead for a moment.
			doubt := false // something may still happen late
			ask := func(kind unkai.Kind, value string) unkai.Result {
				var b unkai.Batch
				op := b.Add()
				op.Kind, op.Key, op.Value = kind, fmt.Append(nil, "cart:", who), []byte(value)
				for len(b.Results) == 0 {
					n.Do(&b)
				}
				time.Sleep(time.Millisecond) // a local failure takes no virtual time
				doubt = doubt || b.Results[0].Status == unkai.InDoubt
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
					if ask(unkai.Set, value).Status != unkai.OK {
						continue
					}
					stored[who]++
					// Until it is deleted no regime changes, so that every read has to find it.
					for range 3 {
						if r := ask(unkai.Get, ""); !doubt && r.Status == unkai.Miss || !doubt && r.Status == unkai.OK && string(r.Item.Value) != value {
							t.Errorf("cart:%d is %q (%v), and was stored as %q", who, r.Item.Value, r.Status, value)
						}
					}
					for {
						if r := ask(unkai.Delete, ""); r.Status == unkai.OK || r.Status == unkai.Miss {
							break
						}
					}
					// Or there were a key at any time: all rest for longer until the change succeeds.
					time.Sleep(time.Duration(i%7) * time.Duration(tries.Load()) * 5 * time.Millisecond)
				}
			})
		}
		changed := 0
		for until := time.Now().Add(patience); changed < 4 && time.Now().Before(until); {
			// With W=2 a node finds what it wrote also where another one takes over for a moment.
			wish := api.NamespaceRequest{Action: "set", Prefix: "cart:", R: 1, W: 2}
			if changed%2 == 1 {
				wish = api.NamespaceRequest{Action: "remove", Prefix: "cart:"}
			}
			tries.Add(1)
			switch _, err := b.Operator().SetNamespace(t.Context(), wish); {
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
			t.Errorf("the regime has changed %d times, beside %v sets", changed, stored)
		}
	})
}
