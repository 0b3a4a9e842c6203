package system

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"unkai/bench/internal/load"
)

// Etcd is a cluster with the default settings. Its client ignores TTLs.
var Etcd = &Kind{
	Program:     "etcd",
	Package:     "go.etcd.io/etcd/server/v3",
	Install:     "go build -o etcd go.etcd.io/etcd/server/v3, in the directory bench",
	sharesConns: true,
	start:       startEtcd,
	connect:     connectEtcd,
	findLeader:  findEtcdLeader,
}

func startEtcd(_ context.Context, s *Server) error {
	var members []string
	for node, peer := range s.peers {
		members = append(members, fmt.Sprintf("n%d=http://%s", node, peer))
	}
	return s.startNodes(func(node int) (string, []string) {
		self, peer := "http://"+s.Addrs[node], "http://"+s.peers[node]
		return "", []string{
			"--name", fmt.Sprint("n", node), "--data-dir", s.NodeDir(node),
			"--listen-client-urls", self, "--advertise-client-urls", self,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
			"--initial-cluster", strings.Join(members, ","), "--log-level", "error",
		}
	})
}

func dialEtcd(s *Server, node int) (*clientv3.Client, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: []string{s.Addrs[node]}, DialTimeout: FailoverTimeout, Logger: zap.NewNop()})
	if err == nil {
		s.closers = append(s.closers, func() { _ = c.Close() })
	}
	return c, err
}

func findEtcdLeader(ctx context.Context, s *Server) (int, error) {
	c, err := dialEtcd(s, 0)
	if err != nil {
		return 0, err
	}
	for node, addr := range s.Addrs {
		if status, err := c.Status(ctx, addr); err != nil || status.Header.MemberId == status.Leader {
			return node, err
		}
	}
	return 0, errors.New("there is no leader")
}

func connectEtcd(_ context.Context, s *Server, node int) (load.Client, error) {
	c, err := dialEtcd(s, node)
	return func(ctx context.Context, r load.Request, key string, value []byte) ([]byte, error) {
		ctx, cancel := context.WithTimeout(ctx, s.timeout())
		defer cancel()
		if r.Op == load.Set {
			_, err := c.Put(ctx, key, string(value))
			return nil, err
		}
		got, err := c.Get(ctx, key)
		switch {
		case err != nil || len(got.Kvs) == 0:
			return nil, cmp.Or(err, load.ErrMiss)
		case r.Op == load.Get:
			return got.Kvs[0].Value, nil
		case r.Op != load.CompareAndSwap:
			return nil, errors.ErrUnsupported
		}
		unchanged := clientv3.Compare(clientv3.ModRevision(key), "=", got.Kvs[0].ModRevision)
		txn, err := c.Txn(ctx).If(unchanged).Then(clientv3.OpPut(key, string(value))).Commit()
		if err == nil && !txn.Succeeded {
			err = load.ErrConflict
		}
		return nil, err
	}, err
}
