package transfer

import (
	"context"
	"maps"
	"slices"

	"unkai"
	"unkai/internal/core/quorum"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// first is the present replica of a bucket, if it is another one, that sends it to the
// joining set before this one looks.
func (m *Migrator) first(r *topology.Route) (unkai.NodeID, bool) {
	id, ok := topology.PickSender(r.CurrentReplicas(), func(id unkai.NodeID) bool { return id == m.Self || id != 0 && m.Reachable(id) })
	return id, ok && id != m.Self
}

// wait takes those departures out that other present replicas are about to send.
func (m *Migrator) wait(ctx context.Context, top *topology.Topology, todo []departure) (now []departure) {
	others := map[unkai.NodeID][]departure{}
	for _, d := range todo {
		if id, ok := m.first(top.Route(d.bucket)); ok {
			others[id] = append(others[id], d)
		}
	}
	said := map[unkai.Bucket]prospect{}
	for _, id := range slices.Sorted(maps.Keys(others)) {
		m.askPending(ctx, id, top, others[id], said)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, d := range todo {
		p := said[d.bucket]
		if p == none || p == behind && hasLasted(&m.states[d.bucket].behindSince) {
			now = append(now, d)
		}
	}
	return now
}

// prospect is whether a replica will send a bucket.
type prospect uint8

const (
	none    prospect = iota
	pending          // it is about to
	behind           // it has not heard that the bucket is on its way
)

// askPending asks another replica which buckets it is about to send. Of those of which it
// says nothing it sends none.
func (m *Migrator) askPending(ctx context.Context, to unkai.NodeID, top *topology.Topology, list []departure, said map[unkai.Bucket]prospect) {
	in := bucketrpc.CallBuckets(ctx, m.Client, to, bucketrpc.MsgPending, 1, list, func(d departure) (unkai.Bucket, unkai.Epoch) {
		return d.bucket, top.Route(d.bucket).Epoch
	})
	for i, p := range in.Rest() {
		said[list[i].bucket] = prospect(p)
	}
}

func (m *Migrator) servePending(in *wire.Reader) ([]byte, error) {
	var out []byte
	top := m.Topology()
	for in.Len() > 0 {
		b, e := bucketrpc.ReadBucketRef(in)
		if in.Failed() || int(b) >= top.Buckets || len(out) >= bucketrpc.MaxBuckets {
			return nil, wire.ErrMalformed
		}
		p := none
		switch at := top.Route(b).Epoch; {
		case at < e:
			p = behind
		case at == e && m.IsPending(b):
			p = pending
		}
		out = append(out, byte(p))
	}
	return out, nil
}

// sameContent takes those departures out of which all that join, and are alive or were no
// replicas before, hold durably just what this node does, and have forgotten as much: it
// has transferred them. One question to each tells it of all.
func (m *Migrator) sameContent(ctx context.Context, top *topology.Topology, todo []departure) (left []departure) {
	own := make([]replica.TreeInfo, len(todo))
	same := make([]quorum.Mask, len(todo))
	want := make([]quorum.Mask, len(todo))
	joining := map[unkai.NodeID][]int{}
	for i, d := range todo {
		route := top.Route(d.bucket)
		own[i] = m.Replica.TreeInfo(d.bucket)
		for j, id := range route.Members {
			switch {
			case !route.Write.Joining.Members.Has(j):
			case id == m.Self:
				same[i], want[i] = same[i].With(j), want[i].With(j)
			case id != 0 && m.Reachable(id):
				want[i] = want[i].With(j)
				joining[id] = append(joining[id], i)
			case !route.Write.Current.Members.Has(j):
				want[i] = want[i].With(j)
			}
		}
	}
	if err := m.Replica.Sync(); err != nil {
		return todo // who sends them will say so
	}
	for _, id := range slices.Sorted(maps.Keys(joining)) {
		which := joining[id]
		for n, r := range m.askSummaries(ctx, id, top, todo, which) {
			if i := which[n]; r.known && r.root == own[i].Root && r.floor >= m.Replica.MinBallot(todo[i].bucket) {
				same[i] = same[i].With(slices.Index(top.Route(todo[i].bucket).Members, id))
			}
		}
	}
	for i, d := range todo {
		route := top.Route(d.bucket)
		rule := quorum.Rule{Current: route.Write.Joining}
		seen := route.ChangedEpoch == d.since && own[i].Built && !own[i].SkippedCorrupt && !m.Replica.TreeInfo(d.bucket).SkippedCorrupt
		if _, err := m.allowed(d.bucket, d.since); err == nil && seen && same[i] == want[i] && rule.IsMet(same[i]) {
			m.markTransferred(d.bucket, notCounted)
		} else {
			left = append(left, d)
		}
	}
	return left
}

// bucketSummary is what a replica holds of a bucket in all.
type bucketSummary struct {
	known bool
	root  uint64
	floor unkai.Ballot
}

// askSummaries asks another member about some buckets; of those that it does not answer for
// nothing is known.
func (m *Migrator) askSummaries(ctx context.Context, to unkai.NodeID, top *topology.Topology, list []departure, which []int) (out []bucketSummary) {
	const entryLen = 1 + 8 + 8
	in := bucketrpc.CallBuckets(ctx, m.Client, to, bucketrpc.MsgSummary, entryLen, which, func(i int) (unkai.Bucket, unkai.Epoch) {
		return list[i].bucket, top.Route(list[i].bucket).Epoch
	})
	for in.Len() > 0 {
		out = append(out, bucketSummary{bucketrpc.Status(in.U8()) == bucketrpc.StatusOK, in.U64(), unkai.Ballot(in.U64())})
	}
	return out
}

func (m *Migrator) serveSummaries(in *wire.Reader) ([]byte, error) {
	var out []byte
	top := m.Topology()
	for n := 0; in.Len() > 0; n++ {
		b, e := bucketrpc.ReadBucketRef(in)
		if in.Failed() || int(b) >= top.Buckets || n >= bucketrpc.MaxBuckets {
			return nil, wire.ErrMalformed
		}
		t, s := m.Replica.TreeInfo(b), bucketrpc.StatusOK
		switch route := top.Route(b); {
		case route.Epoch != e || !slices.Contains(route.Members, m.Self):
			s = bucketrpc.StatusFenced
		case !t.Built:
			s = bucketrpc.StatusUnknown
		}
		out = wire.AppendU64(wire.AppendU64(append(out, byte(s)), t.Root), uint64(m.Replica.DurableMinBallot(b)))
	}
	return out, m.Replica.Sync() // what it holds must not be lost
}
