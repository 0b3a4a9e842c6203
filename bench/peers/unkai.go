package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"

	"github.com/bradfitz/gomemcache/memcache"

	"unkai/bench/internal/host"
)

func unkaiSpec() systemSpec {
	return systemSpec{
		name:        "unkai",
		writes:      "synced on 2 of 3 nodes",
		reads:       "linearizable, from any node",
		installHint: "go build -o unkai ./cmd/unkai",
		find: func(ctx context.Context, bin string, s settings) (string, error) {
			if s.unkai != "" {
				return filepath.Abs(s.unkai)
			}
			mod, err := findModuleDir(ctx)
			if err != nil {
				return "", err
			}
			return buildProgram(ctx, filepath.Dir(mod), "./cmd/unkai", filepath.Join(bin, "unkai"))
		},
		start: startUnkai,
	}
}

type unkaiCluster struct {
	host.Group
	listen []string
}

func startUnkai(ctx context.Context, program, dir string, _ settings) (cluster, error) {
	u := &unkaiCluster{Group: host.Group{Dir: dir}}
	addrs, err := host.FreeAddrs(ctx, 3*numNodes)
	if err != nil {
		return nil, err
	}
	var peer, httpAddrs []string
	u.listen, peer, httpAddrs = addrs[:numNodes], addrs[numNodes:2*numNodes], addrs[2*numNodes:]
	for i := range numNodes {
		args := []string{
			"serve", "--data", filepath.Join(dir, fmt.Sprint(i+1)), "--log-level", "warn",
			"--listen", u.listen[i], "--peer", peer[i], "--http", httpAddrs[i],
		}
		if i > 0 {
			args = append(args, "--join", peer[0])
		}
		if err := u.Start(program, args...); err != nil {
			return u, err
		}
		// Wait for each node, because the next one needs a running cluster to join.
		if err := host.WaitUntil(ctx, "the node responds", &u.Group, func(ctx context.Context) error {
			return checkAttached(ctx, httpAddrs[i], 1)
		}); err != nil {
			return u, err
		}
	}
	for _, p := range httpAddrs {
		if err := host.WaitUntil(ctx, "three nodes are attached", &u.Group, func(ctx context.Context) error {
			return checkAttached(ctx, p, numNodes)
		}); err != nil {
			return u, err
		}
	}
	return u, nil
}

// checkAttached returns an error unless at least want nodes are attached. If want exceeds 1, no
// bucket may be migrating.
func checkAttached(ctx context.Context, httpAddr string, want int) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+httpAddr+"/v1/nodes", nil)
	if err != nil {
		return err
	}
	resp, err := http.DefaultClient.Do(req)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	var n struct {
		Moving int `json:"moving"`
		Nodes  []struct {
			State    string `json:"state"`
			Alive    bool   `json:"alive"`
			Replicas int    `json:"replicas"`
		} `json:"nodes"`
	}
	if err := json.NewDecoder(resp.Body).Decode(&n); err != nil {
		return err
	}
	attached := 0
	for _, m := range n.Nodes {
		if m.Alive && m.State == "attached" && m.Replicas > 0 {
			attached++
		}
	}
	if want > 1 && n.Moving > 0 || attached < want {
		return fmt.Errorf("%d of %d nodes are attached, %d buckets are migrating", attached, want, n.Moving)
	}
	return nil
}

func (u *unkaiCluster) processes() *host.Group { return &u.Group }

func (u *unkaiCluster) findLeader(context.Context) (int, error) { return -1, nil }

func (u *unkaiCluster) connect(_ context.Context, node int) (client, error) {
	c := memcache.New(u.listen[node])
	c.Timeout, c.MaxIdleConns = opTimeout, 1
	return unkaiClient{c}, c.Ping()
}

type unkaiClient struct{ c *memcache.Client }

func (u unkaiClient) get(key string) error {
	_, err := u.c.Get(key)
	return err
}

func (u unkaiClient) put(key string, value []byte) error {
	return u.c.Set(&memcache.Item{Key: key, Value: value})
}

func (u unkaiClient) compareAndSwap(key string, value []byte) (bool, error) {
	item, err := u.c.Get(key)
	if err != nil {
		return false, err
	}
	item.Value = value
	err = u.c.CompareAndSwap(item)
	if errors.Is(err, memcache.ErrCASConflict) {
		return false, nil
	}
	return err == nil, err
}

func (u unkaiClient) close() { _ = u.c.Close() }
