package controller

import (
	"context"
	"time"

	"unkai"
	"unkai/internal/core/topology"
	"unkai/internal/peer"
)

const (
	// turnPart is which part of all buckets is on its way to joining sets at once while
	// there are clients: what they ask of those costs more (docs/decisions/jobs.md), but
	// each turn is a change of the topology.
	turnPart = 16
	// turnLeast is how many buckets are in any case.
	turnLeast = 4
	// turnSoon is after what time others set out though less than half of the last turn has
	// arrived: every node has some work with each change, and all that clients ask waits for
	// it a little.
	turnSoon = 2 * time.Second
	// turnEach is, for each bucket that there is, how much time there is from one change to
	// the next in any case. It is ten times and more what a change takes a node
	// (docs/decisions/topology.md).
	turnEach = 3 * time.Microsecond
	// turnHear is for how long a job waits to be told by all nodes whether they have clients.
	turnHear = 500 * time.Millisecond
)

// proceed has buckets switched to their joining sets when enough of their present replicas
// have copied them, released by their leaving sets when enough of these know of it, and others
// copied in their place.
func (s *Controller) proceed(ctx context.Context, top *topology.Topology) {
	said := map[unkai.Bucket][]unkai.Seat{}
	bytes := weights{}
	var heard []unkai.Seat
	answers := s.ask(ctx, top, top.Nodes)
	for seat, a := range answers {
		heard = append(heard, seat)
		for i, b := range a.Copied {
			said[b] = append(said[b], seat)
			if i < len(a.Bytes) {
				bytes.note(b, a.Bytes[i])
			}
		}
	}
	var copied, released []unkai.Bucket
	under := 0 // way
	for b := range top.Buckets {
		bucket := unkai.Bucket(b)
		if !top.Route(bucket).Migrating {
			continue
		}
		under++
		if top.IsCopied(bucket, said[bucket]) && top.CanJoiningSetServe(bucket, heard) {
			copied = append(copied, bucket)
		}
		if top.CanRelease(bucket, heard) {
			released = append(released, bucket)
		}
	}
	clients, silent, gone := crowd(top, answers, s.cfg.Nodes.IsReachable)
	if silent && under == 0 && time.Since(s.since) < turnHear {
		return // until it is known who waits
	}
	room := top.Buckets
	if clients || silent {
		room = max(turnLeast, top.Buckets/turnPart)
	}
	ready := len(copied) + len(released)
	if s.early(top.Buckets, ready, under, clients) || ready+len(top.StartableBuckets(room, gone...)) == 0 {
		return // for more
	}
	s.change(ctx, top, "migrate buckets", func(t *topology.Topology) (topology.Topology, error) {
		return t.AdvanceMigrations(copied, released, room, bytes.of, gone...), nil
	})
}

// crowd tells whether some node has clients, whether one that is there has not said so or
// otherwise, and which are not there.
func crowd(top *topology.Topology, answers map[unkai.Seat]*TransferProgress, here func(unkai.NodeID) bool) (clients, silent bool, gone []unkai.NodeID) {
	for _, m := range top.Nodes {
		switch a, ok := answers[m.Seat]; {
		case ok:
			clients = clients || a.HasClients
		case here(m.ID):
			silent = true
		default:
			gone = append(gone, m.ID)
		}
	}
	return clients, silent, gone
}

// early reports whether a change for those of the buckets under way that are ready should
// wait for others: each costs every node some work.
func (s *Controller) early(buckets, ready, under int, clients bool) bool {
	since := time.Since(s.since)
	switch {
	case since < time.Duration(buckets)*turnEach:
		return true
	case ready == under:
		return false
	case clients:
		return 2*ready < under && since < turnSoon
	}
	return since < partsAfter
}

// TransferProgress is which buckets on their way a node has settled, and what it has forgotten of
// those that it holds no more.
type TransferProgress struct {
	Epoch      unkai.Epoch    `json:"epoch"` // the node's topology is of
	Copied     []unkai.Bucket `json:"buckets"`
	Bytes      []int64        `json:"bytes"` // of each of them; less than none: not counted
	Dropped    []unkai.Bucket `json:"forgot,omitempty"`
	HasClients bool           `json:"clients,omitempty"` // wait at that node, or did a moment ago
}

// ask asks those of some nodes that have heard of a topology what they have
// settled and forgotten.
func (s *Controller) ask(ctx context.Context, top *topology.Topology, nodes []topology.Node) map[unkai.Seat]*TransferProgress {
	ids := make([]unkai.NodeID, len(nodes))
	for i, m := range nodes {
		ids[i] = m.ID
	}
	out := map[unkai.Seat]*TransferProgress{}
	for i, a := range peer.FanOut(ctx, ids, lookLimit, func(ctx context.Context, id unkai.NodeID) *TransferProgress {
		return s.cfg.Nodes.FetchTransferProgress(ctx, id, top.Epoch)
	}) {
		if a != nil { // else it will be asked again
			out[nodes[i].Seat] = a
		}
	}
	return out
}
