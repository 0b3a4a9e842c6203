package node

import (
	"context"
	"sync/atomic"
	"time"

	"unkai"
	"unkai/internal/cluster/watch"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
	"unkai/internal/replication/bucketrpc"
)

// inbound is what other nodes and gateways may ask this one for.
type inbound struct {
	rpc        *rpc.Endpoint // also sends this node's calls
	replicas   handler
	reads      handler // of gateways, at this node's replica
	operations handler
	repairs    handler
	local      *router.Dispatcher   // this node's coordinator, for all gateways
	batches    *router.Server       // behind operations
	answers    *peer.LimitedHandler // behind repairs
	followers  *watch.Server
	open       atomic.Bool
}

// handler is a peer.Handler that refuses until it has one to pass requests to.
type handler struct{ to atomic.Pointer[peer.Handler] }

// Serve implements peer.Handler.
func (h *handler) Serve(q *peer.Request) {
	if to := h.to.Load(); to != nil {
		(*to).Serve(q)
		return
	}
	q.Reject("this node is starting or stopping; try again")
}

func (h *handler) open(to peer.Handler) { h.to.Store(&to) }

func (h *handler) close() { h.to.Store(nil) }

// admitPeers lets the other nodes in.
func (n *Node) admitPeers(p *components) {
	in := &n.inbound
	in.replicas.open(&replica.Server{Replica: p.Replica, Hints: p.Eventual.Hints, OnNewerTopology: n.members.NotifyNewerTopology})
	in.reads.open(&replica.Server{Replica: p.Replica, OnGatewayRead: func(c *replica.Call) {
		p.Throttle.RecordClientRead()
		if !c.NoValue { // for each read one replica is asked for the item, the others for its version
			p.HotKeys.RecordRead(c.Key)
		}
	}})
	in.answers = peer.NewLimitedHandler(func(_ unkai.NodeID, question []byte) ([]byte, error) {
		return bucketrpc.Dispatch(question, p.Lister.Handle, p.Migrator.Handle, p.Repairer.Handle)
	})
	in.repairs.open(in.answers)
	in.batches = router.NewServer(in.local)
	in.operations.open(in.batches)
	in.open.Store(true)
}

// depart has the other nodes ask nothing more of this one. First it finishes the operations
// that it coordinates, and holds back what comes, so that no two nodes coordinate a key; then
// it tells the others, who ask the next replica from then on; then it refuses what it has held
// back, which they bring there too. They close their connections when all is answered. Each
// step has a part of the time in which operations are to be answered; nodes of the first
// release do not close theirs, so the last one is short.
func (n *Node) depart(ctx context.Context) {
	in := &n.inbound
	if !in.open.Load() || n.port == nil {
		return
	}
	limit := n.cfg.RequestTimeout
	within(ctx, limit/8, in.batches.Drain)
	in.open.Store(false)
	in.followers.AnnounceShutdown()
	within(ctx, limit/4, n.members.AnnounceShutdown)
	in.batches.Close()
	within(ctx, limit/20, n.port.WaitForDisconnects)
}

func within(ctx context.Context, d time.Duration, f func(context.Context)) {
	ctx, cancel := context.WithTimeout(ctx, d)
	defer cancel()
	f(ctx)
}

// close refuses whoever comes, and waits for the answers that are being made.
func (in *inbound) close() {
	in.replicas.close()
	in.reads.close()
	in.operations.close()
	in.repairs.close()
	if in.followers != nil {
		in.followers.Close()
	}
	if in.answers != nil {
		in.answers.Close()
		in.batches.Close()
	}
}
