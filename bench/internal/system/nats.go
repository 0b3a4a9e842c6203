package system

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	natsio "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"unkai/bench/internal/load"
)

const natsBucket = "peers"

// NATS returns a JetStream key-value bucket with a replica on each node. Its client ignores TTLs.
func NATS(syncInterval string) *Kind {
	return &Kind{
		Program:     "nats-server",
		Package:     "github.com/nats-io/nats-server/v2",
		Install:     "go build -o nats-server github.com/nats-io/nats-server/v2, in the directory bench",
		sharesConns: true,
		start:       func(ctx context.Context, s *Server) error { return startNATS(ctx, s, syncInterval) },
		connect:     connectNATS,
		findLeader:  findNATSLeader,
	}
}

func startNATS(ctx context.Context, s *Server, syncInterval string) error {
	err := s.startNodes(func(node int) (string, []string) {
		return fmt.Sprintf(`server_name: n%d
listen: %q
jetstream { store_dir: %q, sync_interval: %s }
cluster { name: peers, listen: %q, routes: [ nats-route://%s ] }
`, node, s.Addrs[node], s.NodeDir(node), syncInterval, s.peers[node], strings.Join(s.peers, ", nats-route://")), []string{"-c", "config"}
	})
	if err != nil {
		return err
	}
	return s.waitForNodes(ctx, "all nodes have the bucket", func(ctx context.Context, _ int) error {
		_, err := findNATSLeader(ctx, s)
		return err
	})
}

// openNATSBucket connects to a node, and creates the bucket if it does not exist.
func openNATSBucket(ctx context.Context, s *Server, node int) (jetstream.KeyValue, error) {
	conn, err := natsio.Connect("nats://"+s.Addrs[node], natsio.Timeout(FailoverTimeout))
	if err != nil {
		return nil, err
	}
	s.closers = append(s.closers, conn.Close)
	js, err := jetstream.New(conn)
	if err != nil {
		return nil, err
	}
	return js.CreateKeyValue(ctx, jetstream.KeyValueConfig{Bucket: natsBucket, Replicas: s.Nodes, Storage: jetstream.FileStorage})
}

// findNATSLeader returns the leader of the bucket's stream. It fails if a replica is offline.
func findNATSLeader(ctx context.Context, s *Server) (int, error) {
	kv, err := openNATSBucket(ctx, s, 0)
	if err != nil {
		return 0, err
	}
	status, err := kv.Status(ctx)
	if err != nil {
		return 0, err
	}
	c := status.(*jetstream.KeyValueBucketStatus).StreamInfo().Cluster
	if c == nil || len(c.Replicas) != s.Nodes-1 || slices.ContainsFunc(c.Replicas, func(r *jetstream.PeerInfo) bool { return r.Offline }) {
		return 0, errors.New("some replicas are offline")
	}
	return strconv.Atoi(strings.TrimPrefix(c.Leader, "n"))
}

func connectNATS(ctx context.Context, s *Server, node int) (load.Client, error) {
	kv, err := openNATSBucket(ctx, s, node)
	return func(ctx context.Context, r load.Request, key string, value []byte) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, s.timeout())
		defer cancel()
		if r.Op == load.Set {
			_, err := kv.Put(ctx, key, value)
			return nil, err
		}
		entry, err := kv.Get(ctx, key)
		switch {
		case err != nil:
		case r.Op == load.Get:
			return entry.Value(), nil
		case r.Op == load.CompareAndSwap:
			_, err = kv.Update(ctx, key, value, entry.Revision())
		default:
			err = errors.ErrUnsupported
		}
		return nil, translateError(err, jetstream.ErrKeyNotFound, jetstream.ErrKeyRevisionMismatch)
	}, err
}
