package embed_test

import (
	"testing"

	"unkai/client"
	"unkai/embed"
	"unkai/embed/embedtest"
)

// BenchmarkGet reads one cached 100-byte value from the same node, in the process and over loopback.
func BenchmarkGet(b *testing.B) {
	node := embedtest.NewNode(b, &embed.Options{Listen: "127.0.0.1:0"})
	loopback, err := client.Dial(b.Context(), []string{node.ListenAddr()}, client.Options{})
	if err != nil {
		b.Fatal(err)
	}
	defer func() { _ = loopback.Close() }()
	if err := node.Set(b.Context(), client.Item{Key: "key", Value: make([]byte, 100)}); err != nil {
		b.Fatal(err)
	}
	run := func(name string, c *client.Client) {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			ctx := b.Context()
			for b.Loop() {
				if _, err := c.Get(ctx, "key"); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
	run("embedded", node.Client)
	run("loopback", loopback)
}
