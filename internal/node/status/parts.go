package status

import (
	"time"

	"unkai/internal/activity"
	"unkai/internal/admin"
	"unkai/internal/api"
	"unkai/internal/cluster/controller"
	"unkai/internal/datapath/coordinator"
	"unkai/internal/datapath/eventual"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/router"
	"unkai/internal/memcache"
	"unkai/internal/query/indexes"
	"unkai/internal/query/listing"
	"unkai/internal/query/nsstats"
	"unkai/internal/replication/repair"
	"unkai/internal/replication/throttle"
	"unkai/internal/replication/transfer"
	"unkai/internal/store"
)

// Components are the components of a node that have something to tell.
type Components struct {
	Engine      store.Engine
	Replica     *replica.Local
	Coordinator *coordinator.Coordinator
	Eventual    *eventual.Coordinator // of always writable keys
	KeyCounter  *nsstats.Counter
	Repairer    *repair.Repairer
	Migrator    *transfer.Migrator
	Lister      *listing.Lister
	Indexes     *indexes.Maintainer
	Sweeper     *replica.Sweeper
	Scrubber    *replica.Scrubber
	Throttle    *throttle.Pacer
	Controller  *controller.Controller
	Router      *router.Router
	Clients     *memcache.Server // nil: there is none
	HotKeys     activity.KeyTracker
	SlowLog     activity.SlowLog
	History     activity.History
}

// always is what the node does for always writable keys.
func (p *Components) always() *api.EventualStats {
	s := p.Eventual.Stats()
	out := &api.EventualStats{UnderReplicated: s.UnderReplicated, Hinted: s.Hinted, HandedOff: s.HandedOff, PeerReads: s.PeerReads}
	if hints := p.Eventual.Hints(); hints != nil {
		kept := hints.StoreStats()
		out.Hints, out.HintBytes = kept.Items+kept.Tombstones, kept.Bytes
	}
	return out
}

// connections is how many clients there are.
func (p *Components) connections() int64 {
	if p.Clients == nil {
		return 0
	}
	return p.Clients.OpenConnections()
}

// RouterStats is what became of the operations that a gateway took.
func RouterStats(g *router.Router) api.OperationStats {
	s := g.Stats()
	return api.OperationStats{Running: s.Running, Rejected: s.Rejected, Forwarded: s.Forwarded, Rerouted: s.Retried}
}

func (p *Components) operations() api.OperationStats {
	out, c := RouterStats(p.Router), p.Coordinator.Stats()
	out.Prepared, out.Hedged, out.KeysTransferred = c.Prepared, c.Hedged, p.Migrator.TransferredRecords()
	return out
}

// repair is what comparing replicas has come to.
func (p *Components) repair(now int64) admin.RepairStats {
	r, records, scrub := p.Repairer.Stats(), &p.Repairer.Counters, p.Scrubber.Stats()
	out := admin.RepairStats{
		Unreconciled: r.Unreconciled, Equal: r.Compared, Different: r.Differed, RecordsInstalled: records.Installed.Load(), RecordsSent: records.Sent.Load(),
		Rounds: records.Rounds.Load(), Failed: records.Failed.Load(), Bytes: records.BytesSent.Load() + records.BytesReceived.Load(), Purged: p.Replica.Stats().Purged,
		CorruptKeys: p.Replica.CorruptCount(), Restored: p.Replica.RestoredCount(), PurgeBacklog: waits(p.Sweeper.BlockedTombstones()),
		Scrubbed: scrub.Records, ScrubPasses: scrub.Passes, ScrubCorrupt: scrub.Corrupt,
	}
	if r.OldestVerifiedAt != 0 {
		bucket := int(r.OldestBucket)
		out.OldestBucket = &bucket
		out.OldestAge = max(0, time.Duration(now-r.OldestVerifiedAt)*time.Millisecond)
	}
	return out
}

// waits names what tombstones wait for.
func waits(all []replica.BlockedTombstones) (out []api.PurgeBacklog) {
	for _, w := range all {
		why := map[replica.BlockReason]string{
			replica.BlockedByUnreachable: "away", replica.BlockedByUnresponsive: "silent", replica.BlockedByStaleReplica: "different", replica.BlockedByMigration: "moving", replica.BlockedByLostReplica: "lost", replica.BlockedUntilSweep: "due",
		}[w.Reason]
		to := api.PurgeBacklog{Reason: why, Items: w.Items, Bytes: w.Bytes}
		if w.Node != 0 {
			to.Node = w.Node.String()
		}
		out = append(out, to)
	}
	return out
}
