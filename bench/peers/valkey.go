package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/redis/rueidis"

	"unkai/bench/internal/host"
)

// valkeySpec describes a master with two replicas and three sentinels. The sentinels promote a
// replica after the master has been down for a second.
func valkeySpec() systemSpec {
	return systemSpec{
		name:        "valkey",
		writes:      "synced on the master, in memory on 1 of 2 replicas (WAIT 1)",
		reads:       "from the master, not confirmed by others",
		installHint: "micromamba install -c conda-forge valkey-server",
		find: func(context.Context, string, settings) (string, error) {
			return exec.LookPath("valkey-server")
		},
		start: startValkey,
	}
}

type valkeyCluster struct {
	host.Group
	listen, sentinels []string
}

func startValkey(ctx context.Context, program, dir string, _ settings) (cluster, error) {
	r := &valkeyCluster{Group: host.Group{Dir: dir}}
	addrs, err := host.FreeAddrs(ctx, 2*numNodes)
	if err != nil {
		return nil, err
	}
	r.listen, r.sentinels = addrs[:numNodes], addrs[numNodes:]
	master := host.PortOf(r.listen[0])
	for i := range numNodes {
		data := filepath.Join(dir, fmt.Sprint(i+1))
		if err := os.Mkdir(data, 0o755); err != nil {
			return r, fmt.Errorf("create a data directory: %w", err)
		}
		args := []string{
			"--port", host.PortOf(r.listen[i]), "--bind", "127.0.0.1", "--dir", data, "--save", "",
			"--appendonly", "yes", "--appendfsync", "always", "--repl-diskless-sync-delay", "0",
		}
		if i > 0 {
			args = append(args, "--replicaof", "127.0.0.1", master)
		}
		if err := r.Start(program, args...); err != nil {
			return r, err
		}
	}
	if err := host.WaitUntil(ctx, "two replicas follow", &r.Group, r.checkReplicas); err != nil {
		return r, err
	}
	for i, addr := range r.sentinels {
		file := filepath.Join(dir, fmt.Sprintf("sentinel-%d.conf", i+1))
		config := fmt.Sprintf(`port %s
bind 127.0.0.1
dir %s
sentinel monitor peers 127.0.0.1 %s 2
sentinel down-after-milliseconds peers 1000
sentinel failover-timeout peers 5000
`, host.PortOf(addr), dir, master)
		if err := os.WriteFile(file, []byte(config), 0o600); err != nil {
			return r, fmt.Errorf("write the configuration: %w", err)
		}
		if err := r.Start(program, file, "--sentinel"); err != nil {
			return r, err
		}
	}
	return r, host.WaitUntil(ctx, "the sentinels know each other and both replicas", &r.Group, r.checkSentinels)
}

// fetchInfo returns a section of INFO from a server or sentinel.
func fetchInfo(ctx context.Context, addr, section string) (string, error) {
	c, err := rueidis.NewClient(clientOptions(rueidis.ClientOption{InitAddress: []string{addr}}))
	if err != nil {
		return "", err
	}
	defer c.Close()
	return c.Do(ctx, c.B().Info().Section(section).Build()).ToString()
}

func (r *valkeyCluster) checkReplicas(ctx context.Context) error {
	s, err := fetchInfo(ctx, r.listen[0], "replication")
	if err == nil && strings.Count(s, "state=online") != numNodes-1 {
		return errors.New("replicas are not online yet")
	}
	return err
}

func (r *valkeyCluster) checkSentinels(ctx context.Context) error {
	for _, addr := range r.sentinels {
		s, err := fetchInfo(ctx, addr, "sentinel")
		if err != nil {
			return err
		}
		if !strings.Contains(s, "status=ok") || !strings.Contains(s, "slaves=2,sentinels=3") {
			return fmt.Errorf("sentinel is not ready: %q", s)
		}
	}
	return nil
}

func (r *valkeyCluster) processes() *host.Group { return &r.Group }

// findLeader returns the master.
func (r *valkeyCluster) findLeader(ctx context.Context) (int, error) {
	for i, addr := range r.listen {
		s, err := fetchInfo(ctx, addr, "replication")
		if err != nil {
			return -1, err
		}
		if strings.Contains(s, "role:master") {
			return i, nil
		}
	}
	return -1, errors.New("there is no master")
}

// clientOptions configures a client with one connection and no cache.
func clientOptions(o rueidis.ClientOption) rueidis.ClientOption {
	o.DisableCache, o.PipelineMultiplex = true, -1
	o.ConnWriteTimeout, o.Dialer = opTimeout, net.Dialer{Timeout: opTimeout}
	return o
}

// connect always connects to the master, because only the master accepts writes and has the latest
// value.
func (r *valkeyCluster) connect(ctx context.Context, node int) (client, error) {
	c, err := rueidis.NewClient(clientOptions(rueidis.ClientOption{
		InitAddress: append(r.sentinels[node:numNodes:numNodes], r.sentinels[:node]...),
		Sentinel:    rueidis.SentinelOption{MasterSet: "peers"},
	}))
	if err != nil {
		return nil, err
	}
	return &valkeyClient{ctx: ctx, c: c}, nil
}

type valkeyClient struct {
	ctx       context.Context
	c         rueidis.Client
	dedicated rueidis.DedicatedClient // for WATCH
	release   func()
}

func (r *valkeyClient) get(key string) error {
	ctx, cancel := context.WithTimeout(r.ctx, opTimeout)
	defer cancel()
	return r.c.Do(ctx, r.c.B().Get().Key(key).Build()).Error()
}

func (r *valkeyClient) put(key string, value []byte) error {
	ctx, cancel := context.WithTimeout(r.ctx, opTimeout)
	defer cancel()
	got := r.c.DoMulti(ctx,
		r.c.B().Set().Key(key).Value(rueidis.BinaryString(value)).Build(),
		r.c.B().Wait().Numreplicas(1).Timeout(opTimeout.Milliseconds()).Build())
	if err := got[0].Error(); err != nil {
		return err
	}
	return checkWaitReply(got[1])
}

func checkWaitReply(r rueidis.RedisResult) error {
	n, err := r.AsInt64()
	if err == nil && n < 1 {
		return errors.New("too few replicas acknowledged the write: " + strconv.FormatInt(n, 10))
	}
	return err
}

func (r *valkeyClient) compareAndSwap(key string, value []byte) (bool, error) {
	ctx, cancel := context.WithTimeout(r.ctx, opTimeout)
	defer cancel()
	if r.dedicated == nil {
		r.dedicated, r.release = r.c.Dedicate()
	}
	b := r.dedicated.B()
	for _, got := range r.dedicated.DoMulti(ctx, b.Watch().Key(key).Build(), b.Get().Key(key).Build()) {
		if err := got.Error(); err != nil {
			return false, err
		}
	}
	got := r.dedicated.DoMulti(ctx, b.Multi().Build(),
		b.Set().Key(key).Value(rueidis.BinaryString(value)).Build(), b.Exec().Build(),
		b.Wait().Numreplicas(1).Timeout(opTimeout.Milliseconds()).Build())
	if err := got[2].Error(); err != nil {
		if rueidis.IsRedisNil(err) {
			return false, nil
		}
		return false, err
	}
	return true, checkWaitReply(got[3])
}

func (r *valkeyClient) close() {
	if r.dedicated != nil {
		r.release()
	}
	r.c.Close()
}
