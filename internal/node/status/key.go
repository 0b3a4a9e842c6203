package status

import (
	"context"
	"fmt"
	"hash/crc32"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/node/jobs"
	"unkai/internal/node/replica"
	"unkai/internal/peer"
)

// Locate implements api.Cluster.
func (s *Status) Locate(key []byte) (api.Location, error) {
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
		if r.Write.Present.Members.Has(i) {
			out.Replicas = append(out.Replicas, id.String())
			if out.Coordinator == "" && s.Members.Reachable(id) {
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
func (s *Status) Explain(ctx context.Context, key []byte) (api.Explanation, error) {
	where, err := s.Locate(key)
	if err != nil {
		return api.Explanation{}, err
	}
	top := s.Members.Topology()
	held := peer.Each(ctx, top.Route(unkai.Bucket(where.Bucket)).Members, askLimit,
		func(ctx context.Context, id unkai.NodeID) api.Held { return s.held(ctx, top, id, key) })
	return api.Explanation{Location: where, Held: held, AlwaysWritable: top.AlwaysWritable(key)}, nil
}

var valueSum = crc32.MakeTable(crc32.Castagnoli)

// keyReader reads strong keys with Read, and always writable keys with Fetch.
type keyReader interface {
	Read(*replica.Call) bool
	Fetch(*replica.Call) bool
}

// held is what one replica holds of a key.
func (s *Status) held(ctx context.Context, top *topology.Topology, id unkai.NodeID, key []byte) api.Held {
	out := api.Held{Node: id.String()}
	var to keyReader
	switch own := s.Members.self.Parts(); {
	case id == 0:
		out.Error = "the replica was lost"
		return out
	case id != s.Members.self.ID:
		to = s.Remotes.Of(id)
	case own == nil:
		out.Error = "this node is starting"
		return out
	default:
		to = own.Replica
	}
	hash := top.Space().Hash(key)
	bucket := top.Space().Bucket(hash)
	done := make(answered)
	c := &replica.Call{Epoch: top.Route(bucket).Epoch, Bucket: bucket, Hash: hash, Key: key, Answered: done}
	read := to.Read
	if top.AlwaysWritable(key) {
		read, c.Known = to.Fetch, new(replica.Known)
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
	out.Tombstone, out.Flushed = rec.Tombstone, rec.Ballot != 0 && top.Forgotten(rec.Epoch)
	out.Exists = rec.Ballot != 0 && !rec.Tombstone && !out.Flushed
	out.Ballot, out.Promise, out.Epoch = rec.Ballot.String(), rec.Promise.String(), uint32(rec.Epoch)
	out.CAS, out.Flags, out.Expiry = rec.Item.CAS, rec.Item.Flags, rec.Item.Expiry
	out.Size, out.Checksum = describeValue(rec.Item.Value)
	known, err := replica.Causal(rec)
	if err != nil {
		return api.Held{Node: out.Node, Error: err.Error()}
	}
	for _, v := range known.Versions {
		version := api.Version{
			ID: v.Dot.String(), Tombstone: v.Empty, Flushed: top.Forgotten(v.Epoch), Counter: v.Counter != nil,
			Flags: v.Item.Flags, Expiry: v.Item.Expiry,
		}
		version.Size, version.Checksum = describeValue(v.Item.Value)
		out.Versions = append(out.Versions, version)
	}
	return out
}

// describeValue returns the size and the checksum of a stored value, without its index terms.
func describeValue(stored []byte) (size int, checksum string) {
	_, value := terms.Cut(stored)
	return len(value), fmt.Sprintf("%08x", crc32.Checksum(value, valueSum))
}

type answered chan struct{}

// CallAnswered implements replica.Answered.
func (a answered) CallAnswered(*replica.Call) { close(a) }
