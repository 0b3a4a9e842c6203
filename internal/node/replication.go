package node

import (
	"context"

	"unkai/internal/core/kv"
	"unkai/internal/datapath/router"
	"unkai/internal/datapath/sweep"
	"unkai/internal/peer"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/scrub"
	"unkai/internal/replication/throttle"
	"unkai/internal/telemetry/retries"
)

// newPacer creates the throttle that slows background copies while they delay clients. A receiver's ratios
// compare its client latency with that before the copy. Gate is the node's admission control, from which the
// throttle and the repairer detect an overload.
func (s *clusterServices) newPacer(p *components) *throttle.Pacer {
	return &throttle.Pacer{
		Gate:           p.Gate,
		Latencies:      &p.Latencies,
		GatewayReads:   &p.GatewayReads,
		RequestTimeout: s.cfg.RequestTimeout,
		Migrating: func() bool {
			top := s.members.Topology()
			return top.CountMigrating() > 0 && (top.Job == nil || !top.Job.Paused)
		},
		PollReceivers: func(ctx context.Context) throttle.Ratios {
			return throttle.FetchReceiverRatios(ctx, s.rpc, s.members.View(), s.id, s.health.Peers().IsUsable)
		},
	}
}

// newBucketClient creates the client through which migration, repair and listings reach the replicas of
// a bucket.
// EnsureReplicated stores a strong key's chosen value on a quorum, and merges an always-writable key's replicas.
func (s *clusterServices) newBucketClient(p *components) *bucketrpc.Client {
	network := s.members.Network()
	return &bucketrpc.Client{
		Self:            s.id,
		Topology:        s.members.Topology,
		Replica:         p.Replica,
		Peers:           s.health.Peers,
		RoundTrip:       network.RoundTrip,
		Throttle:        p.Throttle,
		RebuildThrottle: &p.Throttle.Rebuild,
		Log:             s.cfg.Log,
		Retries:         &s.retries,
		EnsureReplicated: func(keys [][]byte) error {
			return router.EnsureReplicated(s.members.View(), p.Coordinator, p.Eventual, keys)
		},
		Send: func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
			return peer.CallSync(ctx, network, to, peer.MsgBucketRPC, request)
		},
	}
}

// openRepair creates the repairer, the sweeper and the scrubber. It needs the coordinators. A pair digest covers
// all buckets that two nodes share, so one comparison can show that none of them needs repair.
//
// p.Eventual coordinates always-writable keys. It requests extra comparisons with NeedsComparison. OnBucketEqual
// reports equal replicas to it, with the logical Timestamp at which the comparison started.
func (n *instance) openRepair(p *components, client *bucketrpc.Client) {
	p.Repairer = &repair.Repairer{
		Gate:            p.Gate,
		Client:          client,
		Now:             n.cfg.Now,
		OnBucketEqual:   p.Eventual.OnBucketEqual,
		Timestamp:       p.Eventual.Timestamp,
		NeedsComparison: p.Eventual.NeedsComparison,
		ComparePairDigest: func(ctx context.Context, to kv.NodeID, digest uint64) (same bool, err error) {
			return repair.PairDigestMethod.Call(ctx, n.rpc, to, digest)
		},
	}
	p.Sweeper = &sweep.Sweeper{
		Replica:         p.Replica,
		Schedule:        p.Replica.Sweeps,
		Expire:          n.expireKeys,
		ShouldExpire:    n.shouldExpire,
		Now:             n.process.clock.Earliest,
		CheckPurge:      p.Repairer.CanPurge,
		PurgeOnPeers:    p.Repairer.PurgeOnPeers,
		Peers:           n.health.Peers,
		RefreshTopology: n.members.RefreshTopology,
		ShouldTakeOver:  n.isExpiryLeaderFull,
		OnError: func(b kv.Bucket, err error) {
			n.retries.Record(retries.Sweep, int(b), err)
			n.cfg.Log.Warn("failed to garbage-collect a bucket; retrying", "bucket", b, "err", err)
		},
	}
	p.Scrubber = &scrub.Scrubber{
		Replica:  p.Replica,
		Hints:    p.Eventual.Hints,
		Position: n.data.dir.ScrubFile(),
		Retries:  &n.retries,
		OnError: func(b kv.Bucket, err error) {
			n.cfg.Log.Warn("failed to scrub a bucket; retrying", "bucket", b, "err", err)
		},
	}
}
