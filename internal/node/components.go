package node

import (
	"unkai/internal/api"
	"unkai/internal/cluster/controller"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/admission"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/handover"
	"unkai/internal/datapath/limits"
	"unkai/internal/datapath/router"
	"unkai/internal/datapath/sweep"
	"unkai/internal/health/verdict"
	"unkai/internal/node/status"
	"unkai/internal/process/stats"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/query/indexes"
	"unkai/internal/query/listing"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/scrub"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
	"unkai/internal/telemetry/latency"
)

// components are the parts of a node that need an open store. openComponents creates them.
// The fields do not change after it has published them in keyService.components.
type components struct {
	status.Sources // The components that reports read

	Engine      store.Engine
	Turns       *handover.Table          // Which node may run the rounds of each bucket
	Coordinator *coordinator.Coordinator // For strong keys
	Eventual    *eventual.Coordinator    // For always-writable keys
	Limiter     *limits.Limiter          // Limits and eviction of namespaces
	Repairer    *repair.Repairer
	Migrator    *transfer.Migrator
	Lister      *listing.Lister
	Deleter     *bulkdelete.Deleter
	Indexes     *indexes.Maintainer
	Sweeper     *sweep.Sweeper // Expires items and purges tombstones
	Scrubber    *scrub.Scrubber
	Controller  *controller.Controller // Advances jobs while this node is the leader
	Gate        *admission.Gate        // Admits client requests
	Router      *router.Router

	Latencies    latency.Recorder // Client batches that this node runs
	GatewayReads latency.Recorder // Reads that its replica serves for gateways
}

// statusSources returns what the status reporter reads, or nil until the components are open.
func (k *keyService) statusSources() *status.Sources {
	if p := k.components.Load(); p != nil {
		return &p.Sources
	}
	return nil
}

// storeFaults returns the faults that this node's heartbeats spread: the damage or the unrestored corruption of the
// store, lost hints, a shortage of ballots, rejected logins and the findings of the self-check. A missing file does not
// count once its records are restored, although the store refers to it until a compaction.
func (n *instance) storeFaults() api.StoreFaults {
	out := api.StoreFaults{Damage: n.process.Damage(), HintLoss: n.hintLoss.Reason()}
	out.Findings = n.selfCheck.ListFindings()
	p := n.keys.components.Load()
	if p == nil || !n.inbound.isOpen.Load() {
		return out
	}
	out.Findings = append(out.Findings, n.servers.Auth.CheckLockoutsBriefly()...)
	out.BallotWarning = verdict.DescribeBallotUsage(p.Coordinator.BallotsUsed())
	if buckets := p.Replica.CorruptBuckets(); len(buckets) > 0 {
		out.Buckets = topology.NewBucketSet(buckets)
		out.CorruptKeys = p.Replica.Corrupt.Count()
		out.MissingFiles = p.Engine.Stats().MissingFiles
	}
	return out
}

// fillStatus sets the parts of a status that describe the node's own work.
func (k *keyService) fillStatus(out *api.Status) {
	p := k.components.Load()
	all := k.report()
	p.Frontend.Report(&all)
	out.SetStats(all)
	out.Overload = p.describeOverload()
	out.ClientLatencies = stats.Latencies(&p.Frontend.Latencies)
	out.Latencies = new(stats.Latencies(&p.Latencies))
}

// describeOverload returns nil unless the node is overloaded.
func (p *components) describeOverload() *api.Overload {
	if p.Engine.Stats().IsDiskBound {
		return stats.Overload(p.Gate, "disk")
	}
	return stats.Overload(p.Gate, "cpu")
}
