// This program uses the Go API of release 0.3.0, and must keep working without changes.
package main

import (
	"context"
	"errors"
	"iter"
	"log"
	"log/slog"
	"os"
	"testing"
	"time"

	"unkai"
	"unkai/client"
	"unkai/embed"
	"unkai/embed/embedtest"
)

var (
	_ func(testing.TB, *embed.Options) *embed.Node = embedtest.NewNode
	_ func(testing.TB, int) []*embed.Node          = embedtest.NewCluster
	_                                              = client.New(backend(nil))
	_                                              = client.Item{Key: "key", Value: nil, Flags: 0, TTL: 0, Expires: time.Time{}, CAS: 0}
	_                                              = client.Options{TLS: nil, DisableRouting: true}
	_                                              = embed.Options{HTTP: "", Peer: "", Join: nil, PeerKeyFile: "", TLSCertFile: "", TLSKeyFile: "", TLSCAFile: ""}
	_                                              = embed.Options{DisableFlushAll: true, MaxValueBytes: 1, OpenTimeout: time.Second, Logger: slog.Default()}
)

type backend interface {
	Do(context.Context, *unkai.Batch)
	ListPage(context.Context, *unkai.List) (unkai.Page, error)
	Close() error
}

// The arguments are a data directory, a server's address, and the password of its user app.
func main() {
	ctx := context.Background()
	n := must(embed.Open(os.Args[1], &embed.Options{CacheBytes: 16 << 20, RequestTimeout: time.Minute}))
	expect(n.AddIndex(ctx, "user:", "age"), nil)
	expect(n.SetNamespace(ctx, "cart:", 1, 1), nil)
	expect(n.SetNamespaceLimits(ctx, "cache:", embed.NamespaceLimits{MaxTTL: time.Hour, Evict: true}), nil)
	expect(n.ListenAddr()+n.HTTPAddr()+n.PeerAddr(), "")
	useClient(ctx, n.Client)
	expect(n.Close(), nil)
	<-n.Done()
	expect(n.Err(), nil)

	c := must(client.Dial(ctx, os.Args[2:3], client.Options{Username: "app", Password: os.Args[3], Timeout: time.Minute}))
	useClient(ctx, c)
	err := c.Set(ctx, client.Item{Key: "forbidden"})
	expect(errors.Is(err, client.ErrNotApplied) && !errors.Is(err, client.ErrInDoubt), true)
	expect(c.Close(), nil)
}

func useClient(ctx context.Context, c *client.Client) {
	const key = "user:1"
	expect(c.Add(ctx, client.Item{Key: key}), nil)
	expect(c.Set(ctx, client.Item{Key: key, Value: []byte("1"), Flags: 7}), nil)
	expect(must(c.Incr(ctx, key, 2)), 3)
	expect(c.Touch(ctx, key, time.Hour), nil)
	read := must(c.Get(ctx, key))
	expect(c.CompareAndSwap(ctx, read), nil)
	expect(c.CompareAndSwap(ctx, read), client.ErrConflict)
	updated := must(c.Update(ctx, key, func(current []client.Item) (client.Item, error) {
		current[0].Value = []byte(`{"age":20}`)
		return current[0], nil
	}))
	expect(updated.Expires, read.Expires)
	expect(must(c.GetMulti(ctx, []string{key, "user:2"}))[key].Flags, 7)
	expect(takeFirst(c.Keys(ctx, "user:")), key)
	expect(takeFirst(c.Find(ctx, "user:", "age>=18")).CAS, updated.CAS)
	expect(c.Delete(ctx, key), nil)
	expect(c.Delete(ctx, key), client.ErrNotFound)
}

func takeFirst[T any](seq iter.Seq2[T, error]) T {
	for v, err := range seq {
		return must(v, err)
	}
	panic("the listing is empty")
}

func must[T any](v T, err error) T {
	expect(err, nil)
	return v
}

func expect[T comparable](got, want T) {
	if got != want {
		log.Panicf("got %v, want %v", got, want)
	}
}
