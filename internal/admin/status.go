package admin

import (
	"cmp"
	"math"
	"time"

	"unkai/internal/api"
	"unkai/internal/store"
)

// status is s in public names.
func (s *Snapshot) status() api.Status {
	out := api.Status{
		Ready: s.State == "", State: "serving",
		Gateway: s.Gateway, Version: s.Version, Uptime: math.Round(s.Uptime.Seconds()*1000) / 1000, Node: s.node(),
		Addresses: api.Addresses{Listen: s.Listen, Peer: s.Peer, HTTP: s.HTTP},
	}
	if s.TLS != nil {
		out.TLS = &api.TLSStatus{Certificate: s.TLS.Name, Expires: s.TLS.Expires.UTC().Format(time.RFC3339), Problem: s.TLS.Problem}
	}
	if !out.Ready {
		out.State = s.State
		return out
	}
	c := &s.Clients
	out.Clients = &api.ClientsStatus{
		Connections: c.OpenConnections, MaxConnections: s.MaxConns, Accepted: c.TotalConnections, Rejected: c.RejectedConnections,
		IdleClosed: c.IdleKicks, Failures: c.Failures, InDoubt: c.InDoubt, NoMemory: c.NoMemory, Panics: c.Panics,
		BufferBytes: c.BufferBytes, Counts: c.Commands,
	}
	out.Epoch, out.Buckets = uint32(s.Epoch), s.Buckets
	out.Quorum = &api.Quorum{N: s.N, R: s.R, W: s.W}
	out.Operations, out.Links = &s.Operations, s.Links
	out.Problem = cmp.Or(s.problem(), s.RejectReason)
	out.ForeignAddresses = s.ForeignAddresses
	if s.Clock.Time != 0 {
		out.Clock = &s.Clock
	}
	if s.Gateway {
		return out
	}
	out.Zone, out.Latencies = s.Zone, &s.Latencies
	out.Incarnation = uint32(s.Incarnation)
	out.Job, out.FaultTolerance, out.Manager = s.Job, s.FaultTolerance, &s.Manager
	out.Namespaces, out.Eventual = s.Namespaces, s.Eventual
	out.AutoReplaceSeconds, out.Forecasts = &s.AutoReplaceSeconds, s.Forecasts
	out.Store = storeStatus(s.StoreKind, s.Sync, s.Store)
	out.Rounds = &api.RoundsStatus{
		Shared: s.Rounds.Shared, Expired: s.Rounds.Expired,
		Retried: s.Rounds.Retried, Timeouts: s.Rounds.Timeouts,
	}
	r := &s.Repair
	out.Repair = &api.RepairStatus{
		OldestSeconds: r.OldestAge.Seconds(), OldestBucket: r.OldestBucket, Unreconciled: r.Unreconciled, Equal: r.Equal, Different: r.Different,
		RecordsInstalled: r.RecordsInstalled, RecordsSent: r.RecordsSent, Rounds: r.Rounds, Failed: r.Failed, Bytes: r.Bytes,
		CorruptKeys: r.CorruptKeys, Restored: r.Restored, Purged: r.Purged, PurgeBacklog: append([]api.PurgeBacklog{}, r.PurgeBacklog...),
	}
	return out
}

func storeStatus(kind, sync string, s store.Stats) *api.StoreStatus {
	return &api.StoreStatus{
		Kind: kind, Sync: sync,
		Items: s.Items, Tombstones: s.Tombstones, Bytes: s.Bytes,
		Used: s.UsedBytes, Limit: s.LimitBytes, Full: s.Full, Corrupt: s.Corrupt,
		Writes: s.Writes, Syncs: s.Syncs,
		CacheHits: s.CacheHits, CacheMisses: s.CacheMisses, CacheBytes: s.CacheBytes,
	}
}
