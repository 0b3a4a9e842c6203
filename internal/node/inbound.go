package node

import (
	"context"
	"sync/atomic"
	"time"

	"unkai/internal/base/account"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/datapath/hold"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/replication/bucketrpc"
)

// inbound holds some of the handlers for requests from other nodes and gateways. The gated handlers are
// registered before the store is open, and reject requests until admitPeers opens them. Of those, only handovers
// opens earlier, in openComponents, because a peer treats its rejection as consent to run rounds. watchServer has no
// such gate.
type inbound struct {
	replicas   gatedHandler
	reads      gatedHandler // Reads that gateways send directly to this replica
	operations gatedHandler
	bucketRPCs gatedHandler
	handovers  gatedHandler // Pass a turn, the right to run a bucket's CASPaxos rounds, between nodes

	local           *router.Dispatcher   // This node's coordinators, shared by all routers
	operationServer *router.Server       // Serves operations
	bucketServer    *peer.LimitedHandler // Serves bucketRPCs
	watchServer     *gatewaylink.Server
	isOpen          atomic.Bool // True from admitPeers until drainPeers announces the shutdown
}

// gatedHandler is a peer.Handler that rejects requests unless it has a target to forward them to.
type gatedHandler struct{ target atomic.Pointer[peer.Handler] }

func (h *gatedHandler) Serve(req *peer.Request) {
	if to := h.target.Load(); to != nil {
		(*to).Serve(req)
		return
	}
	req.Reject("this node is starting or stopping; try again")
}

func (h *gatedHandler) open(target peer.Handler) { h.target.Store(&target) }

func (h *gatedHandler) close() { h.target.Store(nil) }

// admitPeers starts serving the peer requests that need the store.
func (n *instance) admitPeers(p *components) {
	in := &n.inbound
	waitingValues := p.Gate.Memory.NewConsumer(account.Forwarded, nil)
	in.replicas.open(&replica.Server{
		Memory:          waitingValues,
		OnRead:          p.Gate.RecordSmallRequest,
		Replica:         p.Replica,
		Holds:           n.holdTable,
		Hints:           p.Eventual.Hints,
		OnNewerTopology: n.members.NotifyNewerTopology,
	})
	in.reads.open(&replica.Server{
		Memory:    waitingValues,
		OnRead:    p.Gate.RecordSmallRequest,
		Replica:   p.Replica,
		Holds:     n.holdTable,
		Latencies: &p.GatewayReads,
		OnGatewayRead: func(c *replica.Call) {
			p.Throttle.RecordClientRead()
			if !c.NoValue { // Count each read once: only one replica is asked for the value
				p.HotKeys.RecordRead(c.Key)
			}
		},
	})
	mux := bucketrpc.Mux{}
	p.Repairer.RegisterHandlers(mux)
	p.Migrator.RegisterHandlers(mux)
	p.Lister.RegisterHandlers(mux)
	in.bucketServer = peer.NewLimitedHandler(func(_ kv.NodeID, request []byte) ([]byte, error) {
		return mux.Dispatch(request)
	})
	in.bucketRPCs.open(in.bucketServer)
	in.operationServer = router.NewServer(p.Gate, in.local, n.storedSizeFunc(p.Replica))
	in.operations.open(in.operationServer)
	// Without the ID of a recovery request, other nodes can only have this one verify that its buckets are readable.
	n.recovery.Records.Serve(p.Engine, n.members.Topology().Buckets, 0 /* requestID */)
	in.isOpen.Store(true)
}

// drainPeers moves peer traffic away from this node during a graceful shutdown:
//
//  1. Finish the operations that it coordinates. It rejects new ones, and peers retry them on the next replica.
//  2. Finish the rounds that other nodes have requested for repair, and let their holds end.
//  3. Announce the shutdown, after which peers treat this node as down.
//
// A running operation can take until its own timeout, and so can a hold whose owner renews it. Every other wait is a
// fraction of the request timeout.
func (n *instance) drainPeers(ctx context.Context) {
	in := &n.inbound
	if !in.isOpen.Load() {
		return
	}
	limit := n.cfg.RequestTimeout
	in.operationServer.Close()
	runWithTimeout(ctx, limit/4, n.keys.components.Load().Turns.Close)
	runWithTimeout(ctx, hold.MaxDuration(limit), n.holdTable.Drain)
	in.isOpen.Store(false)
	in.watchServer.AnnounceShutdown()
	runWithTimeout(ctx, limit/4, n.members.Heartbeater.AnnounceShutdown)
}

func runWithTimeout(ctx context.Context, d time.Duration, f func(context.Context)) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	f(ctx)
}

// close rejects new requests and waits for those in flight.
func (in *inbound) close() {
	in.replicas.close()
	in.reads.close()
	in.operations.close()
	in.bucketRPCs.close()
	if in.watchServer != nil {
		in.watchServer.Close()
	}
	if in.bucketServer != nil {
		in.bucketServer.Close()
		in.operationServer.Close()
	}
}
