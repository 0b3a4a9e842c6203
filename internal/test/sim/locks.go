package sim

import (
	"bytes"
	"context"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"

	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
	"unkai/internal/server/memcache"
	"unkai/internal/test/frontendtest"
	"unkai/internal/tools/lincheck"
)

const numLockClients = 4

// runLockClients runs a lincheck.LockWorkload until ctx ends, and checks it.
// The clients increment a counter under a lock on another key. Each holder of the lock must read what the
// previous one wrote.
func (sim *Simulation) runLockClients(ctx context.Context) {
	var workload lincheck.LockWorkload
	var clients sync.WaitGroup
	for i := range uint64(numLockClients) {
		clients.Go(func() { sim.runLockClient(ctx, &workload, rand.New(rand.NewPCG(sim.cfg.Seed, 7000+i))) })
	}
	clients.Wait()
	if err := workload.Check(); err != nil {
		sim.fail(err)
	}
}

// runLockClient sends each update to a random node, through a memcached server of its own.
func (sim *Simulation) runLockClient(ctx context.Context, workload *lincheck.LockWorkload, r *rand.Rand) {
	handler := new(nodeHandler)
	server := frontendtest.New(frontend.Config{
		Handler:     handler,
		Now:         func() int64 { return sim.now().UnixMilli() },
		Log:         slog.New(slog.DiscardHandler),
		MaxConns:    1,
		MaxValueLen: 1 << 10,
	})
	newProtocol := memcache.New(server)
	for waitForTurn(ctx, r, sim.cfg.ClientPause) {
		n, stopped := sim.hosts[r.IntN(len(sim.hosts))].runningNode()
		if n == nil {
			continue
		}
		*handler = nodeHandler{n, stopped}
		clientEnd, serverEnd := net.Pipe()
		conn := frontendtest.Admit(server, serverEnd)
		var serving sync.WaitGroup
		serving.Go(func() { conn.Serve(newProtocol(conn)) })
		if acquired, err := workload.TryUpdate(clientEnd); acquired && err == nil {
			sim.countAction("update under a lock")
		}
		clientEnd.Close()
		serving.Wait()
	}
}

// nodeHandler is a frontend.Handler for one boot of a node.
type nodeHandler struct {
	node    batchDoer
	stopped chan struct{}
}

func (h *nodeHandler) Do(b *kv.Batch) {
	ops := slices.Clone(b.Ops[len(b.Results):]) // A crashed node may still read them
	for i := range ops {
		ops[i].Key, ops[i].Value = bytes.Clone(ops[i].Key), bytes.Clone(ops[i].Value)
	}
	b.Results = append(b.Results, executeOps(h.node, h.stopped, ops)...)
}
