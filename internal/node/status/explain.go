package status

import (
	"context"
	"fmt"
	"hash/crc32"

	"unkai/internal/api"
	"unkai/internal/cluster/jobs"
	"unkai/internal/core/hashtag"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/datapath/replica"
	"unkai/internal/datapath/sweep"
	"unkai/internal/peer"
	"unkai/internal/store"
)

// This file implements 'unkai locate' and 'unkai explain', which show where a key is stored and what each replica has.

// Locate implements api.ClusterInspector.
// It returns a key's bucket, replicas and coordinator without a request to another node.
func (s *Reporter) Locate(key []byte) (api.Location, error) {
	top := s.Members.Topology()
	if top == nil {
		return api.Location{}, jobs.ErrNoTopology
	}
	if len(key) > kv.MaxKeyLen {
		return api.Location{}, fmt.Errorf("%w: a key must be at most %d bytes", api.ErrBadRequest, kv.MaxKeyLen)
	}
	out := s.locateRecord(&top.View, top.RecordOf(key))
	out.Key = string(key)
	out.Group = string(top.GroupOf(key))
	return out, nil
}

// locateRecord is Locate for the key of a record, which may be the name of a group.
func (s *Reporter) locateRecord(top *topology.View, key []byte) api.Location {
	hash := top.Space().Hash(key)
	bucket := top.Space().Bucket(hash)
	r := top.Route(bucket)
	out := api.Location{Key: string(key), Hash: fmt.Sprintf("%016x", hash), Bucket: int(bucket), Epoch: uint32(r.Epoch)}
	place := top.LocateKey(key, new(kv.Placement))
	home := top.HomeOf(place)
	if place.IsLocal() { // Such a key has a coordinator in each zone, so show that of this node's zone
		home = topology.Home{Zone: top.ZoneOf(s.Self)}
	}
	if id := s.Health.Peers().Coordinator(top, home, r, nil); id != 0 {
		out.Coordinator = id.String()
	}
	for i, id := range r.Members {
		if r.Write.Current.Members.Has(i) {
			out.Replicas = append(out.Replicas, id.String())
		}
		if r.Joining && r.Write.Joining.Members.Has(i) {
			out.Joining = append(out.Joining, id.String())
		}
	}
	return out
}

// Explain implements api.ClusterInspector.
// It reads the key's record from each replica, without a quorum or a repair.
func (s *Reporter) Explain(ctx context.Context, key []byte) (api.Explanation, error) {
	location, err := s.Locate(key)
	if err != nil {
		return api.Explanation{}, err
	}
	top := s.Members.Topology()
	states := peer.FanOut(ctx, top.Route(kv.Bucket(location.Bucket)).Members, callTimeout,
		func(ctx context.Context, id kv.NodeID) api.ReplicaState {
			return s.readReplicaState(ctx, &top.View, id, key)
		})
	return api.Explanation{Location: location, States: states, AlwaysWritable: top.IsEventual(key)}, nil
}

var crc32cTable = crc32.MakeTable(crc32.Castagnoli)

// keyReader reads strong keys with Read, and always-writable keys with Fetch.
type keyReader interface {
	Read(*replica.Call) bool
	Fetch(*replica.Call) bool
}

// readReplicaState reads a key's record from one replica. It reports failures in the Error field. Of a group it
// shows the ballots of the record, and only the key's own item.
func (s *Reporter) readReplicaState(
	ctx context.Context, top *topology.View, id kv.NodeID, clientKey []byte,
) api.ReplicaState {
	key := top.RecordOf(clientKey)
	out := api.ReplicaState{Node: id.String()}
	var reader keyReader
	switch sources := s.Sources(); {
	case id == 0: // A route lists a retired seat as node 0
		out.Error = "the replica was lost"
		return out
	case id != s.Self:
		reader = s.Remotes.Get(id)
	case sources == nil:
		out.Error = "this node is starting"
		return out
	default:
		reader = sources.Replica
	}
	hash := top.Space().Hash(key)
	bucket := top.Space().Bucket(hash)
	done := make(callDone)
	c := &replica.Call{Epoch: top.Route(bucket).Epoch, Bucket: bucket, Hash: hash, Key: key, Done: done}
	read := reader.Read
	if top.IsEventual(key) {
		read, c.Causal = reader.Fetch, new(replica.CausalArgs)
	}
	if isDone := read(c); !isDone {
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
	hasRecord := rec.Ballot != 0
	out.Tombstone = rec.Tombstone
	out.Flushed = hasRecord && sweep.IsFlushed(top, key, rec)
	out.Exists = hasRecord && !rec.Tombstone && !out.Flushed
	if out.Exists && top.IsGrouped(clientKey) {
		group, err := hashtag.Decode(&rec.Item)
		if err != nil {
			return api.ReplicaState{Node: out.Node, Error: err.Error()}
		}
		rec.Item = group.Get(clientKey)
		out.Exists = rec.Item.Exists()
		out.Tombstone = !out.Exists
	}
	out.Ballot = rec.Ballot.String()
	out.Promise = rec.Promise.String()
	out.Epoch = uint32(rec.Epoch)
	out.CAS = rec.Item.CAS
	out.Flags = rec.Item.Flags
	out.Expiry = rec.Item.Expiry
	out.Size, out.Checksum = describeValue(rec.Item.Value)
	causalState, err := store.DecodeCausal(rec)
	if err != nil {
		return api.ReplicaState{Node: out.Node, Error: err.Error()}
	}
	for _, v := range causalState.Versions {
		version := api.KeyVersion{
			ID:        v.Dot.String(),
			Tombstone: v.Tombstone,
			Flushed:   top.FlushOf(key).Hides(&v),
			Counter:   v.IsCounter() && !v.Tombstone,
			Flags:     v.Item.Flags,
			Expiry:    v.Item.Expiry,
		}
		version.Size, version.Checksum = describeValue(v.Item.Value)
		out.Versions = append(out.Versions, version)
	}
	return out
}

// describeValue returns the size and the checksum of a stored value, without its index terms.
func describeValue(stored []byte) (size int, checksum string) {
	_, value := terms.SplitRawValue(stored)
	return len(value), fmt.Sprintf("%08x", crc32.Checksum(value, crc32cTable))
}

// callDone is closed when a replica call has completed.
type callDone chan struct{}

func (done callDone) OnCallDone(*replica.Call) { close(done) }
