package integration_test

import (
	"errors"
	"fmt"
	"os"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/node"
	"unkai/internal/store"
)

// virtualCluster is a cluster with both kinds of key whose nodes keep their addresses.
type virtualCluster struct {
	t     *testing.T
	kind  string
	dirs  []string
	nodes []*node.Node
}

func newVirtualCluster(t *testing.T, kind string, size int) *virtualCluster {
	c := &virtualCluster{t: t, kind: kind, nodes: make([]*node.Node, size)}
	for i := range size {
		c.dirs = append(c.dirs, t.TempDir())
		c.start(i, false)
	}
	awaitSettled(t, size, c.nodes...)
	if _, err := c.nodes[0].Operator().SetNamespace(t.Context(), api.NamespaceRequest{Action: "set", Prefix: eventualPrefix, R: 1, W: 1}); err != nil {
		t.Fatal(err)
	}
	c.write(0, 0, 40, "old")
	return c
}

func virtualPeer(i int) string { return fmt.Sprint("127.0.0.1:", 7001+i) }

func (c *virtualCluster) start(i int, restored bool) {
	c.nodes[i] = startWith(c.t, func(cfg *node.Config) {
		cfg.DataDir, cfg.Store = c.dirs[i], c.kind
		cfg.Peer, cfg.Restored = virtualPeer(i), restored
		if i > 0 {
			cfg.Join = []string{virtualPeer(0)}
		}
	})
}

func (c *virtualCluster) stop(indexes ...int) {
	for _, i := range indexes {
		stop(c.t, c.nodes[i])
	}
}

// settle lets recoveries, repairs and purges finish, in virtual time.
func (c *virtualCluster) settle() { time.Sleep(40 * time.Second) }

// write deletes the keys if value is empty.
func (c *virtualCluster) write(at, from, to int, value string) {
	client := dial(c.t, c.nodes[at])
	for _, key := range keysOfBothKinds(from, to) {
		if value == "" {
			client.roundTrip("delete " + key + "\r\n")
		} else {
			client.set(key, value)
		}
	}
	c.settle()
}

func (c *virtualCluster) expect(at, from, to int, want string) {
	c.t.Helper()
	client := dial(c.t, c.nodes[at])
	for _, key := range keysOfBothKinds(from, to) {
		if got := client.get(key); got != want {
			c.t.Fatalf("%s is %.20q, want %.20q", key, got, want)
		}
	}
}

func (c *virtualCluster) storeOf(dir string) store.Engine {
	engine, err := envOf(c.t).openStore(dir, c.nodes[0].Topology().Buckets)
	if err != nil {
		c.t.Fatal(err)
	}
	return engine
}

// snapshot copies an idle node's directory and store.
func (c *virtualCluster) snapshot(i int) (dir string) {
	c.stop(i)
	dir = c.t.TempDir()
	errs := []error{os.CopyFS(dir, os.DirFS(c.dirs[i]))}
	from, to := c.storeOf(c.dirs[i]), c.storeOf(dir)
	for b := range kv.Bucket(c.nodes[0].Topology().Buckets) {
		for e, err := range from.Scan(b) {
			w := store.Write{Bucket: b, Hash: e.Hash, Key: e.Key, Record: e.Record, Callback: ignoredCallback{}}
			to.Write(&w)
			errs = append(errs, err, w.Err)
		}
		errs = append(errs, to.RaiseMinBallot(b, from.MinBallot(b)), to.SetWatermark(b, from.Watermark(b)))
	}
	if err := errors.Join(errs...); err != nil {
		c.t.Fatal(err)
	}
	c.start(i, false)
	c.settle()
	return dir
}

func (c *virtualCluster) startRecovery(at int, lost ...int) {
	c.t.Helper()
	var req api.RecoveryRequest
	for _, i := range lost {
		req.Lost = append(req.Lost, virtualPeer(i))
	}
	if _, err := c.nodes[at].Recoverer().StartRecovery(c.t.Context(), req); err != nil {
		c.t.Fatal(err)
	}
}

func (c *virtualCluster) startRestored(indexes ...int) *virtualCluster {
	for _, i := range indexes {
		c.start(i, true)
	}
	c.settle()
	return c
}

func keysOfBothKinds(from, to int) (keys []string) {
	for i := from; i < to; i++ {
		keys = append(keys, fmt.Sprint("key", i), fmt.Sprint(eventualPrefix, i))
	}
	return keys
}

type ignoredCallback struct{}

func (ignoredCallback) WriteDone(*store.Write) {}
