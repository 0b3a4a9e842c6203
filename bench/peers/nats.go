package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	natsio "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"unkai/bench/internal/host"
)

const natsBucket = "peers"

// natsSpec describes a key-value bucket with three replicas. "nats" fsyncs every write, and
// "nats-lazy" keeps the default of one fsync every two minutes.
func natsSpec(name string) systemSpec {
	const pkg = "github.com/nats-io/nats-server/v2"
	syncInterval, writes, lazy := "always", "synced on 2 of 3 nodes (sync_interval: always)", name == "nats-lazy"
	if lazy {
		syncInterval, writes = "2m", "in memory on 2 of 3 nodes, synced every 2 minutes (its default)"
	}
	return systemSpec{
		name:        name,
		optional:    lazy,
		writes:      writes,
		reads:       "from any replica, may be stale",
		installHint: "go build -o nats-server " + pkg + ", in the directory bench",
		find: func(ctx context.Context, bin string, _ settings) (string, error) {
			return buildProgram(ctx, "", pkg, filepath.Join(bin, "nats-server"))
		},
		start: func(ctx context.Context, program, dir string, s settings) (cluster, error) {
			return startNats(ctx, program, dir, syncInterval, s.ownConns)
		},
	}
}

type natsCluster struct {
	host.Group
	listen   []string
	ownConns bool
	shared   [numNodes]jetstream.KeyValue
}

// startNats starts a NATS cluster and waits until its key-value bucket is on all nodes. The caller
// must stop a non-nil cluster even after an error.
func startNats(ctx context.Context, program, dir, syncInterval string, ownConns bool) (cluster, error) {
	n := &natsCluster{Group: host.Group{Dir: dir}, ownConns: ownConns}
	addrs, err := host.FreeAddrs(ctx, 2*numNodes)
	if err != nil {
		return nil, err
	}
	n.listen = addrs[:numNodes]
	routes := "nats-route://" + strings.Join(addrs[numNodes:], ", nats-route://")
	for i := range numNodes {
		file := filepath.Join(dir, fmt.Sprintf("%d.conf", i+1))
		config := fmt.Sprintf(`
server_name: n%d
listen: "%s"
jetstream { store_dir: "%s", sync_interval: %s }
cluster { name: peers, listen: "%s", routes: [ %s ] }
`, i+1, n.listen[i], filepath.Join(dir, fmt.Sprint(i+1)), syncInterval, addrs[numNodes+i], routes)
		if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
			return n, fmt.Errorf("write the configuration: %w", err)
		}
		if err := n.Start(program, "-c", file); err != nil {
			return n, err
		}
	}
	return n, host.WaitUntil(ctx, "there is a bucket on three nodes", &n.Group, func(ctx context.Context) error {
		conn, js, err := n.dial(0)
		if err != nil {
			return err
		}
		defer conn.Close()
		_, err = js.CreateKeyValue(ctx, jetstream.KeyValueConfig{
			Bucket: natsBucket, Replicas: numNodes, Storage: jetstream.FileStorage, History: 1,
		})
		if err != nil && !errors.Is(err, jetstream.ErrBucketExists) {
			return err
		}
		info, err := streamInfo(ctx, js)
		if err != nil {
			return err
		}
		if info.Cluster == nil || info.Cluster.Leader == "" || len(info.Cluster.Replicas) != numNodes-1 {
			return errors.New("some replicas are still missing")
		}
		for _, r := range info.Cluster.Replicas {
			if r.Offline || !r.Current {
				return fmt.Errorf("%s is not current yet", r.Name)
			}
		}
		return nil
	})
}

func streamInfo(ctx context.Context, js jetstream.JetStream) (*jetstream.StreamInfo, error) {
	s, err := js.Stream(ctx, "KV_"+natsBucket)
	if err != nil {
		return nil, err
	}
	return s.Info(ctx)
}

func (n *natsCluster) processes() *host.Group { return &n.Group }

// findLeader returns the leader of the bucket's stream.
func (n *natsCluster) findLeader(ctx context.Context) (int, error) {
	conn, js, err := n.dial(0)
	if err != nil {
		return -1, err
	}
	defer conn.Close()
	info, err := streamInfo(ctx, js)
	if err != nil {
		return -1, err
	}
	for i := range numNodes {
		if info.Cluster != nil && info.Cluster.Leader == fmt.Sprintf("n%d", i+1) {
			return i, nil
		}
	}
	return -1, errors.New("the bucket has no leader")
}

func (n *natsCluster) dial(node int) (*natsio.Conn, jetstream.JetStream, error) {
	conn, err := natsio.Connect("nats://"+n.listen[node], natsio.Timeout(opTimeout))
	if err != nil {
		return nil, nil, err
	}
	js, err := jetstream.New(conn)
	return conn, js, err
}

// connect shares one connection among the clients of a node, unless ownConns is set.
func (n *natsCluster) connect(ctx context.Context, node int) (client, error) {
	if !n.ownConns && n.shared[node] != nil {
		return natsClient{ctx, n.shared[node]}, nil
	}
	conn, js, err := n.dial(node)
	if err != nil {
		return nil, err
	}
	kv, err := js.KeyValue(ctx, natsBucket)
	if err != nil {
		conn.Close()
		return nil, err
	}
	n.shared[node] = kv
	n.Cleanups = append(n.Cleanups, conn.Close)
	return natsClient{ctx, kv}, nil
}

type natsClient struct {
	ctx context.Context
	kv  jetstream.KeyValue
}

func (n natsClient) get(key string) error {
	ctx, cancel := context.WithTimeout(n.ctx, opTimeout)
	defer cancel()
	_, err := n.kv.Get(ctx, key)
	return err
}

func (n natsClient) put(key string, value []byte) error {
	ctx, cancel := context.WithTimeout(n.ctx, opTimeout)
	defer cancel()
	_, err := n.kv.Put(ctx, key, value)
	return err
}

func (n natsClient) compareAndSwap(key string, value []byte) (bool, error) {
	ctx, cancel := context.WithTimeout(n.ctx, opTimeout)
	defer cancel()
	entry, err := n.kv.Get(ctx, key)
	if err != nil {
		return false, err
	}
	_, err = n.kv.Update(ctx, key, value, entry.Revision())
	if errors.Is(err, jetstream.ErrKeyRevisionMismatch) {
		return false, nil
	}
	return err == nil, err
}

// close does nothing, because the connection is closed when the cluster stops.
func (natsClient) close() {}
