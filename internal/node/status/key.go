package status

import (
	"context"
	"fmt"
	"hash/crc32"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/peer"
)

// Locate implements api.Cluster.
func (s *Reporter) Locate(key []byte) (api.Location, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.Location{}, jobs.ErrNoTopology
	}
	if len(key) > unkai.MaxKeyLen {
		return api.Location{}, fmt.Errorf("%w: a key must be at most %d bytes", api.ErrBadRequest, unkai.MaxKeyLen)
	}
	hash := top.Space().Hash(key)
	bucket := top.Space().Bucket(hash)
	r := top.Route(bucket)
	out := api.Location{Key: string(key), Hash: fmt.Sprintf("%016x", hash), Bucket: int(bucket), Epoch: uint32(r.Epoch)}
	for i, id := range r.Members {
		if r.Write.Current.Members.Has(i) {
			out.Replicas = append(out.Replicas, id.String())
			if out.Coordinator == "" && s.Members.IsReachable(id) {
				out.Coordinator = id.String()
			}
		}
		if r.Joining && r.Write.Joining.Members.Has(i) {
			out.Joining = append(out.Joining, id.String())
		}
	}
	return out, nil
}

// Explain implements api.Cluster.
func (s *Reporter) Explain(ctx context.Context, key []byte) (api.Explanation, error) {
	where, err := s.Locate(key)
	if err != nil {
		return api.Explanation{}, err
	}
	top := s.Members.Topology()
	held := peer.FanOut(ctx, top.Route(unkai.Bucket(where.Bucket)).Members, callTimeout,
		func(ctx context.Context, id unkai.NodeID) api.ReplicaState { return s.held(ctx, top, id, key) })
	return api.Explanation{Location: where, States: held, AlwaysWritable: top.IsEventual(key)}, nil
}

var valueSum = crc32.MakeTable(crc32.Castagnoli)

// keyReader reads strong keys with Read, and always writable keys with Fetch.
type keyReader interface {
	Read(*replica.Call) bool
	Fetch(*replica.Call) bool
}

// held is what one replica holds of a key.
func (s *Reporter) held(ctx context.Context, top *topology.Topology, id unkai.NodeID, key []byte) api.ReplicaState {
	out := api.ReplicaState{Node: id.String()}
	var to keyReader
	switch own := s.Sources(); {
	case id == 0:
		out.Error = "the replica was lost"
		return out
	case id != s.Self:
		to = s.Remotes.Get(id)
	case own == nil:
		out.Error = "this node is starting"
		return out
	default:
		to = own.Replica
	}
	hash := top.Space().Hash(key)
	bucket := top.Space().Bucket(hash)
	done := make(answered)
	c := &replica.Call{Epoch: top.Route(bucket).Epoch, Bucket: bucket, Hash: hash, Key: key, Done: done}
	read := to.Read
	if top.IsEventual(key) {
		read, c.Causal = to.Fetch, new(replica.CausalArgs)
	}
	if !read(c) {
		select {
		case <-done:
		case <-ctx.Done():
			out.Error = "timed out"
			return out
		}
	}
	switch {
	case c.Err != nil:
		out.Error = c.Err.Error()
		return out
	case c.Status != replica.OK:
		out.Error = "the replica is in a different epoch; try again"
		return out
	}
	rec := &c.Found.Record
	out.Tombstone, out.Flushed = rec.Tombstone, rec.Ballot != 0 && top.IsFlushed(rec.Epoch)
	out.Exists = rec.Ballot != 0 && !rec.Tombstone && !out.Flushed
	out.Ballot, out.Promise, out.Epoch = rec.Ballot.String(), rec.Promise.String(), uint32(rec.Epoch)
	out.CAS, out.Flags, out.Expiry = rec.Item.CAS, rec.Item.Flags, rec.Item.Expiry
	out.Size, out.Checksum = describeValue(rec.Item.Value)
	known, err := replica.DecodeCausal(rec)
	if err != nil {
		return api.ReplicaState{Node: out.Node, Error: err.Error()}
	}
	for _, v := range known.Versions {
		version := api.KeyVersion{
			ID: v.Dot.String(), Tombstone: v.Tombstone, Flushed: top.IsFlushed(v.Epoch), Counter: v.Counter != nil,
			Flags: v.Item.Flags, Expiry: v.Item.Expiry,
		}
		version.Size, version.Checksum = describeValue(v.Item.Value)
		out.Versions = append(out.Versions, version)
	}
	return out
}

// describeValue returns the size and the checksum of a stored value, without its index terms.
func describeValue(stored []byte) (size int, checksum string) {
	_, value := terms.SplitRawValue(stored)
	return len(value), fmt.Sprintf("%08x", crc32.Checksum(value, valueSum))
}

type answered chan struct{}

// OnCallDone implements replica.Answered.
func (a answered) OnCallDone(*replica.Call) { close(a) }
