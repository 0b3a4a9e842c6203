package repair

import (
	"errors"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// This file serves the requests of the replica that compares a bucket (session.go). That replica fetches
// the roots of the Merkle trees, descends through their digests to the leaves that differ, lists the record
// versions below them, and then fetches and installs records. A node is a tree node here. wire.go has the
// formats.

// RegisterHandlers adds the handlers of repair requests to mux.
func (r *Repairer) RegisterHandlers(mux bucketrpc.Mux) {
	mux[bucketrpc.MsgRoots] = r.handleRoots
	mux[bucketrpc.MsgDigests] = r.Fence(r.isReplicaInEpoch, r.handleDigests)
	mux[bucketrpc.MsgListVersions] = r.Fence(r.isReplicaInEpoch, r.handleListVersions)
	mux[bucketrpc.MsgFetchRecords] = r.Fence(r.isReplicaInEpoch, r.handleFetchRecords)
	mux[bucketrpc.MsgInstall] = r.Fence(r.isReplicaInEpoch, r.handleInstall)
	mux[bucketrpc.MsgReplicate] = r.Fence(r.isReplicaInEpoch, r.handleReplicate)
	mux[bucketrpc.MsgCanPurge] = r.Fence(r.isReplicaInEpoch, r.handleCanPurge)
	mux[bucketrpc.MsgPurge] = r.Fence(r.isReplicaInEpoch, r.handlePurge)
}

func (r *Repairer) isReplicaInEpoch(b kv.Bucket, e kv.Epoch) bool {
	route := r.View().Route(b)
	return route.Epoch == e && slices.Contains(route.CurrentReplicas(), r.Self)
}

// rootLen is the length of one bucket's entry in a MsgRoots response.
const rootLen = 1 + 1 + 8 + 4

func (r *Repairer) handleRoots(in *wire.Reader) ([]byte, error) {
	buckets := r.View().Buckets
	out := make([]byte, 0, min(in.Len()/bucketrpc.BucketRefLen, bucketrpc.MaxBuckets)*rootLen)
	for n := 0; in.Len() > 0; n++ {
		b, e := bucketrpc.ReadBucketRef(in)
		if in.Failed() || int(b) >= buckets || n >= bucketrpc.MaxBuckets {
			return nil, wire.ErrMalformed
		}
		t, s := r.Replica.Trees.TreeInfo(b), bucketrpc.StatusOK
		switch {
		case !r.isReplicaInEpoch(b, e):
			s = bucketrpc.StatusFenced
		case !t.Built:
			s = bucketrpc.StatusUnknown
		}
		out = wire.AppendU32(wire.AppendU64(append(out, byte(s), byte(t.Depth)), t.Root), uint32(t.Records))
	}
	return out, nil
}

// readNodes decodes a Merkle tree level and a list of its nodes.
func readNodes(in *wire.Reader) (level int, nodes []uint32) {
	level = int(in.U8())
	if level > merkle.MaxDepth {
		in.Fail()
		level = 0
	}
	nodes = wire.ReadList(in, 4, maxNodes, in.U32)
	return level, nodes
}

func (r *Repairer) handleDigests(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	level, nodes := readNodes(in)
	if err := in.Finish(); err != nil {
		return nil, err
	}
	digests, ok := r.Replica.Trees.AppendDigests(nil, b, level, slices.Values(nodes))
	if !ok {
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	return wire.AppendList([]byte{byte(bucketrpc.StatusOK)}, digests, wire.AppendU64), nil
}

// handleListVersions returns the versions of the records below some tree nodes, once they are durable.
// If the list reaches maxListBytes, it responds with StatusTooLarge, so that the caller can request fewer
// or deeper nodes.
//
// The caller treats a version that a write quorum reports as chosen, so a crash must not lose it. The response
// also has the bucket's minimum ballot, which a purge raises. If this replica has no record of a key, the caller
// does not copy back a tombstone at or below that ballot (reconcile.go).
func (r *Repairer) handleListVersions(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	level, nodes := readNodes(in)
	if err := in.Finish(); err != nil {
		return nil, err
	}
	const countOffset = 1 + 8 // the count follows the status and the ballot, and is filled in last
	out := wire.AppendU32(wire.AppendU64([]byte{byte(bucketrpc.StatusOK)}, uint64(r.Replica.DurableMinBallot(b))), 0)
	n := uint32(0)
	err := r.Replica.ScanSubtrees(b, level, setOf(nodes), func(e *store.Entry) bool {
		out = appendVersion(out, e.Key, &version{
			e.Hash, replica.RecordVersion(&e.Record), e.Record.Epoch, e.Record.Tombstone,
		})
		n++
		return len(out) < maxListBytes
	})
	if err != nil {
		return nil, err
	}
	if len(out) >= maxListBytes {
		return []byte{byte(bucketrpc.StatusTooLarge)}, nil
	}
	if err := r.Replica.Sync(); err != nil { // the reported versions must be durable
		return nil, err
	}
	copy(out[countOffset:], wire.AppendU32(nil, n))
	return out, nil
}

func setOf(nodes []uint32) map[uint32]struct{} {
	set := make(map[uint32]struct{}, len(nodes))
	for _, n := range nodes {
		set[n] = struct{}{}
	}
	return set
}

func (r *Repairer) handleFetchRecords(in *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) {
	wanted := make([]recordRef, in.ListLen(minRecordRefLen, maxKeys))
	for i := range wanted {
		wanted[i] = recordRef{hash: in.U64(), ballot: kv.Ballot(in.U64()), key: in.Key()}
	}
	if err := in.Finish(); err != nil {
		return nil, err
	}
	entries, err := r.readLocalRecords(b, wanted)
	if err != nil {
		return nil, err
	}
	out := wire.AppendU32([]byte{byte(bucketrpc.StatusOK)}, uint32(len(entries)))
	for i := range entries {
		out = appendEntry(out, &entries[i])
	}
	return out, nil
}

// recordRef identifies one version of a key's record.
type recordRef struct {
	hash   uint64
	ballot kv.Ballot
	key    []byte
}

// readLocalRecords returns the wanted records that this node still has, up to the size of a
// message. The first one always fits.
func (r *Repairer) readLocalRecords(b kv.Bucket, wanted []recordRef) ([]entry, error) {
	var out []entry
	size := 0
	for _, w := range wanted {
		if size >= maxRecordBytes {
			break
		}
		f, _, err := r.Replica.Get(b, w.hash, w.key, nil)
		if errors.Is(err, store.ErrCorrupt) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if f.Record.Ballot != w.ballot {
			continue
		}
		out = append(out, entry{hash: w.hash, key: w.key, record: f.Record, fetched: f.Fetched, accessed: f.LastAccess})
		size += len(w.key) + f.ValueLen + store.MaxRecordOverhead
	}
	return out, nil
}
