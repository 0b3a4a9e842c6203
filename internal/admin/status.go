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
		out.TLS = &api.TLS{Certificate: s.TLS.Name, Expires: s.TLS.Expires.UTC().Format(time.RFC3339), Problem: s.TLS.Problem}
	}
	if !out.Ready {
		out.State = s.State
		return out
	}
	c := &s.Clients
	out.Clients = &api.ClientsStatus{
		Connections: c.Connections, MaxConnections: s.MaxConns, Accepted: c.Opened, Rejected: c.Rejected,
		IdleClosed: c.IdleKicks, Failures: c.Failures, Doubts: c.Doubts, NoMemory: c.NoMemory, Panics: c.Panics,
		BufferBytes: c.Buffers, Counts: c.Commands,
	}
	out.Epoch, out.Buckets = uint32(s.Epoch), s.Buckets
	out.Quorum = &api.Quorum{N: s.N, R: s.R, W: s.W}
	out.Operations, out.Links = &s.Operations, s.Links
	out.Problem = cmp.Or(s.problem(), s.Refuses)
	out.ForeignAddresses = s.ForeignAddresses
	if s.Clock.Time != 0 {
		out.Clock = &s.Clock
	}
	if s.Gateway {
		return out
	}
	out.Zone, out.Latencies = s.Zone, &s.Latencies
	out.Incarnation = uint32(s.Incarnation)
	out.Job, out.Survival, out.Deciding = s.Job, s.Survival, &s.Deciding
	out.Namespaces, out.AlwaysWritable = s.Namespaces, s.Always
	out.AutoReplace, out.Prospects = &s.AutoReplace, s.Prospects
	out.Store = storeStatus(s.Kind, s.Sync, s.Store)
	out.Rounds = &api.RoundsStatus{
		Shared: s.Rounds.Shared, Expired: s.Rounds.Expired,
		Retried: s.Rounds.Retried, Timeouts: s.Rounds.Timeouts,
	}
	r := &s.Repair
	out.Repair = &api.RepairStatus{
		Oldest: r.Oldest.Seconds(), Bucket: r.Bucket, Unreconciled: r.Unreconciled, Equal: r.Compared, Different: r.Differed,
		Adopted: r.Adopted, Brought: r.Brought, Settled: r.Settled, Failed: r.Failed, Bytes: r.Bytes,
		Damaged: r.Wounds, Healed: r.Healed, Purged: r.Purged, Waits: append([]api.Waits{}, r.Waits...),
	}
	return out
}

func storeStatus(kind, sync string, s store.Stats) *api.StoreStatus {
	return &api.StoreStatus{
		Kind: kind, Sync: sync,
		Items: s.Items, Tombstones: s.Tombstones, Bytes: s.Bytes,
		Used: s.Used, Limit: s.Limit, Full: s.Full, Damaged: s.Damaged,
		Writes: s.Writes, Syncs: s.Syncs,
		CacheHits: s.CacheHits, CacheMisses: s.CacheMiss, CacheBytes: s.CacheBytes,
	}
}
