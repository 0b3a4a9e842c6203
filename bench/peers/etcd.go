package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"strings"

	"go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"unkai/bench/internal/host"
)

func etcdSpec() systemSpec {
	const pkg = "go.etcd.io/etcd/server/v3"
	return systemSpec{
		name:        "etcd",
		writes:      "synced on 2 of 3 nodes",
		reads:       "linearizable, from any node",
		installHint: "go build -o etcd " + pkg + ", in the directory bench",
		find: func(ctx context.Context, bin string, _ settings) (string, error) {
			return buildProgram(ctx, "", pkg, filepath.Join(bin, "etcd"))
		},
		start: func(ctx context.Context, program, dir string, s settings) (cluster, error) {
			return startEtcd(ctx, program, dir, s.ownConns)
		},
	}
}

type etcdCluster struct {
	host.Group
	listen   []string
	ownConns bool
	shared   [numNodes]*clientv3.Client
}

func startEtcd(ctx context.Context, program, dir string, ownConns bool) (cluster, error) {
	e := &etcdCluster{Group: host.Group{Dir: dir}, ownConns: ownConns}
	addrs, err := host.FreeAddrs(ctx, 2*numNodes)
	if err != nil {
		return nil, err
	}
	e.listen = addrs[:numNodes]
	var initialCluster []string
	for i, peer := range addrs[numNodes:] {
		initialCluster = append(initialCluster, fmt.Sprintf("n%d=http://%s", i+1, peer))
	}
	for i := range numNodes {
		self, peer := "http://"+e.listen[i], "http://"+addrs[numNodes+i]
		if err := e.Start(program,
			"--name", fmt.Sprintf("n%d", i+1), "--data-dir", filepath.Join(dir, fmt.Sprint(i+1)),
			"--listen-client-urls", self, "--advertise-client-urls", self,
			"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
			"--initial-cluster", strings.Join(initialCluster, ","), "--log-level", "error",
		); err != nil {
			return e, err
		}
	}
	return e, host.WaitUntil(ctx, "there is a leader", &e.Group, func(ctx context.Context) error {
		n, err := e.findLeader(ctx)
		if err == nil && n < 0 {
			return errors.New("no leader yet")
		}
		return err
	})
}

func (e *etcdCluster) processes() *host.Group { return &e.Group }

// findLeader returns -1 unless all three nodes agree on the leader.
func (e *etcdCluster) findLeader(ctx context.Context) (int, error) {
	leader, found := uint64(0), -1
	for node := range numNodes {
		c, err := e.dial(ctx, node)
		if err != nil {
			return -1, err
		}
		s, err := c.Status(ctx, e.listen[node])
		_ = c.Close()
		if err != nil {
			return -1, err
		}
		if s.Leader == 0 || node > 0 && s.Leader != leader {
			return -1, nil
		}
		leader = s.Leader
		if s.Header.MemberId == leader {
			found = node
		}
	}
	return found, nil
}

func (e *etcdCluster) dial(ctx context.Context, node int) (*clientv3.Client, error) {
	return clientv3.New(clientv3.Config{
		Context: ctx, Endpoints: []string{e.listen[node]}, DialTimeout: opTimeout, Logger: zap.NewNop(),
	})
}

// connect shares one connection among the clients of a node, as etcd recommends, unless ownConns is
// set.
func (e *etcdCluster) connect(ctx context.Context, node int) (client, error) {
	if !e.ownConns && e.shared[node] != nil {
		return etcdClient{ctx, e.shared[node]}, nil
	}
	c, err := e.dial(ctx, node)
	if err != nil {
		return nil, err
	}
	e.shared[node] = c
	e.Cleanups = append(e.Cleanups, func() { _ = c.Close() })
	return etcdClient{ctx, c}, nil
}

type etcdClient struct {
	ctx context.Context
	c   *clientv3.Client
}

func (e etcdClient) getRevision(ctx context.Context, key string) (revision int64, err error) {
	r, err := e.c.Get(ctx, key)
	if err != nil {
		return 0, err
	}
	if len(r.Kvs) != 1 {
		return 0, errors.New("not found")
	}
	return r.Kvs[0].ModRevision, nil
}

func (e etcdClient) get(key string) error {
	ctx, cancel := context.WithTimeout(e.ctx, opTimeout)
	defer cancel()
	_, err := e.getRevision(ctx, key)
	return err
}

func (e etcdClient) put(key string, value []byte) error {
	ctx, cancel := context.WithTimeout(e.ctx, opTimeout)
	defer cancel()
	_, err := e.c.Put(ctx, key, string(value))
	return err
}

func (e etcdClient) compareAndSwap(key string, value []byte) (bool, error) {
	ctx, cancel := context.WithTimeout(e.ctx, opTimeout)
	defer cancel()
	revision, err := e.getRevision(ctx, key)
	if err != nil {
		return false, err
	}
	r, err := e.c.Txn(ctx).
		If(clientv3.Compare(clientv3.ModRevision(key), "=", revision)).
		Then(clientv3.OpPut(key, string(value))).Commit()
	if err != nil {
		return false, err
	}
	return r.Succeeded, nil
}

// close does nothing, because the connection is closed when the cluster stops.
func (etcdClient) close() {}
