package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"time"

	"unkai/bench/internal/harness"
	"unkai/bench/internal/load"
	"unkai/bench/internal/system"
	"unkai/internal/base/wait"
)

const (
	clusterNodes = 3
	// spareNode is the node that fails. The clients use the others.
	spareNode = clusterNodes - 1
	// One in changedEvery keys changes before the repair, and before the incremental backup.
	changedEvery = 100
	// baselineTime is how long the clients run before the first operation, so that the nodes know the usual latency.
	baselineTime = 15 * time.Second
)

// clusterRun is the result of operateCluster.
type clusterRun struct {
	Gigabytes   float64
	Operations  []operation
	DiskBytes   int64 // Of one node, after the fill
	BackupBytes int64

	env  *harness.Env
	srv  *system.Server
	data sessions
	rate int // Of the clients, in requests per second
}

// operation is one step of an operator, and what the clients saw during it.
type operation struct {
	Name string
	system.Result
}

// operateCluster fills three nodes with sessions, and times the operations whose cost depends on the data.
func (s *settings) operateCluster(ctx context.Context, env *harness.Env) (harness.Report, error) {
	if err := env.CheckSpace(s.gigabytes * (clusterNodes + 1)); err != nil {
		return nil, err
	}
	r := &clusterRun{Gigabytes: s.gigabytes, env: env, rate: s.rate}
	r.data = sessions{count: load.SessionsIn(s.gigabytes), oddKeysExpire: time.Now().Add(lastingTTL * time.Second)}
	for _, step := range []func(context.Context) error{r.start, r.fill, r.replace, r.repair, r.backUp, r.restore} {
		if err := step(ctx); err != nil {
			return r, err
		}
	}
	return r, nil
}

func (r *clusterRun) start(ctx context.Context) error {
	// Timeout applies to the clients. If it were 0, the harness would also override the nodes' --request-timeout.
	config := system.Config{Name: "unkai", Kind: system.UnkaiRedis, Nodes: clusterNodes, Timeout: time.Minute}
	servers, err := r.env.Start(ctx, config)
	if err == nil {
		r.srv = servers[0]
	}
	return err
}

func (r *clusterRun) fill(ctx context.Context) error {
	result, err := r.data.fill(ctx, r.srv)
	if err != nil {
		return err
	}
	r.Operations = append(r.Operations, operation{"fill", result})
	if r.DiskBytes, err = system.DiskUsage(r.srv.NodeDir(0)); err != nil {
		return err
	}
	return r.underLoad(ctx, "none", r.pickRequest, func() error { return wait.Sleep(ctx, baselineTime) })
}

// replace gives a new, empty node the place of one whose disk is lost.
// The erased node restarts with a new ID, so the cluster lists a dead node and a running one at the same address.
func (r *clusterRun) replace(ctx context.Context) error {
	if err := r.srv.Procs[spareNode].Kill(); err != nil {
		return err
	}
	if err := r.srv.EraseNode(spareNode); err != nil {
		return err
	}
	if err := r.srv.RestartNode(spareNode); err != nil {
		return err
	}
	if err := r.srv.WaitForDeadNode(ctx, clusterNodes /* running */); err != nil {
		return err
	}
	addr := r.srv.PeerAddr(spareNode)
	return r.runUnderLoad(ctx, "replace a node", "replace", addr, addr, "--disk-lost", "--yes", "--wait")
}

// repair catches up a node that has crashed and has missed some writes.
func (r *clusterRun) repair(ctx context.Context) error {
	if err := r.srv.Procs[spareNode].Kill(); err != nil {
		return err
	}
	if err := r.srv.WaitForDeadNode(ctx, clusterNodes-1 /* running */); err != nil {
		return err
	}
	if err := r.changeSomeKeys(ctx); err != nil {
		return err
	}
	if err := r.srv.RestartNode(spareNode); err != nil {
		return err
	}
	if err := errors.Join(r.srv.WaitUntilReady(ctx), r.srv.WaitUntilSettled(ctx)); err != nil {
		return err
	}
	return r.runUnderLoad(ctx, "repair after a crash", "repair")
}

func (r *clusterRun) backupDir() string { return filepath.Join(r.env.Dir, "backup") }

func (r *clusterRun) backUp(ctx context.Context) (err error) {
	if err := r.runUnderLoad(ctx, "full backup", "backup", r.backupDir()); err != nil {
		return err
	}
	if r.BackupBytes, err = system.DiskUsage(r.backupDir()); err != nil {
		return err
	}
	if err := r.changeSomeKeys(ctx); err != nil {
		return err
	}
	return r.runUnderLoad(ctx, "incremental backup", "backup", r.backupDir())
}

// restore loads the backup into a new cluster, whose clients write other keys. It then reads a
// sample of the keys.
func (r *clusterRun) restore(ctx context.Context) error {
	if err := r.env.StopServers(); err != nil {
		return err
	}
	if err := r.start(ctx); err != nil {
		return err
	}
	setOtherKey := func() load.Request { return r.data.set(r.data.count + rand.IntN(1000)) }
	err := r.underLoad(ctx, "restore", setOtherKey, func() error { return r.runCommand(ctx, "restore", r.backupDir()) })
	if err != nil {
		return err
	}
	_, err = r.srv.MeasureSteady(ctx, connections, randomRequests(0 /* setShare */, r.pickSet), 5*time.Second)
	return err
}

func (r *clusterRun) pickSet() load.Request { return r.data.set(rand.IntN(r.data.count)) }

// pickRequest returns nine gets for each set.
func (r *clusterRun) pickRequest() load.Request {
	if rand.IntN(10) == 0 {
		return r.pickSet()
	}
	return r.pickSet().WithOp(load.Get)
}

// avoidSpareNode returns w for the clients of the other nodes.
func avoidSpareNode(w load.Workload) load.Workload {
	return func(client int, send func(load.Request) bool) {
		if client%clusterNodes != spareNode {
			w(client, send)
		}
	}
}

func (r *clusterRun) changeSomeKeys(ctx context.Context) error {
	set := func(i int) load.Request { return r.data.set(i * changedEvery) }
	clients, err := r.srv.Connect(ctx, connections)
	if err != nil {
		return err
	}
	// Server.Run would read the resource use of the spare node, which may be dead.
	tally, _ := load.Run(ctx, clients, avoidSpareNode(load.Fill(0, r.data.count/changedEvery, set)), 0)
	if tally.Rejected > 0 {
		return fmt.Errorf("%d changes failed: %s", tally.Rejected, tally.FirstRejection)
	}
	return ctx.Err()
}

func (r *clusterRun) runCommand(ctx context.Context, args ...string) error {
	cmd := exec.CommandContext(ctx, r.srv.Path, append(args, "--http", r.srv.Admin[0])...)
	cmd.Stdout = os.Stderr // The command shows its own progress
	cmd.Stderr = os.Stderr
	return cmd.Run()
}

func (r *clusterRun) runUnderLoad(ctx context.Context, name string, args ...string) error {
	return r.underLoad(ctx, name, r.pickRequest, func() error { return r.runCommand(ctx, args...) })
}

// underLoad runs an operation while clients send the requests of next at a fixed rate. A failed request is
// recorded, and is not an error.
func (r *clusterRun) underLoad(ctx context.Context, name string, next func() load.Request, operate func() error) error {
	var isDone atomic.Bool
	operated := make(chan error, 1)
	go func() {
		defer isDone.Store(true)
		operated <- operate()
	}()
	ticker := time.NewTicker(time.Second / time.Duration(r.rate))
	defer ticker.Stop()
	result, err := r.srv.Run(ctx, connections, avoidSpareNode(func(_ int, send func(load.Request) bool) {
		for range ticker.C {
			if isDone.Load() || !send(next()) {
				return
			}
		}
	}), 0)
	if err = errors.Join(err, <-operated); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	log.Printf("%s took %v; p99 %v; %+v", name, result.Elapsed.Round(time.Second), result.P99, result.Tally)
	r.Operations = append(r.Operations, operation{name, result})
	return nil
}

func (r *clusterRun) Print(out *harness.Markdown) {
	out.Text("%g GB of values use %.1f GB on each node, and %.1f GB in the backup.", r.Gigabytes, toGB(r.DiskBytes), toGB(r.BackupBytes))
	out.Table("Operation | Time (s) | CPU of the nodes (s) | Clients' p99 (ms) | Failed requests")
	for _, op := range r.Operations {
		p99 := "–" // The fill has no other clients
		if op.P99 > 0 {
			p99 = harness.FormatNumber(op.P99.Seconds() * 1000)
		}
		out.Row("%s | %.0f | %.0f | %s | %d", op.Name, op.Elapsed.Seconds(), op.Used.CPU.Seconds(), p99, op.Missing+op.Rejected)
	}
}
