package transfer

import (
	"encoding/binary"
	"errors"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// This file is the receiving side of a bucket migration. handler.go describes the message formats.

// minRecordLen is the shortest result of appendRecord: the key's length, a key of one byte, the record's
// length, and a store record without optional fields.
const minRecordLen = 1 + 1 + 1 + 18

// appendRecord encodes a record for MsgTransfer. It omits the Paxos promise of a strong key.
// An always-writable record keeps Promise, which holds its digest.
func appendRecord(b []byte, e *store.Entry) []byte {
	rec := e.Record
	if len(rec.CausalMeta) == 0 {
		rec.Promise = rec.Ballot
	}
	b = binary.AppendUvarint(wire.AppendKey(b, e.Key), uint64(store.EncodedLen(&rec)))
	return store.AppendRecord(b, e.Key, &rec)
}

// readRecords decodes and validates a list of records that ends the message. The entries alias the
// message.
func readRecords(in *wire.Reader, space ring.Space, b kv.Bucket) ([]store.Entry, error) {
	n := in.ListLen(minRecordLen, maxRequestBytes/minRecordLen+1)
	entries := make([]store.Entry, 0, n)
	for range n {
		key := in.Key()
		raw := in.Bytes()
		hash := space.Hash(key)
		if in.Failed() || len(key) == 0 || len(key) > kv.MaxKeyLen || space.Bucket(hash) != b {
			return nil, wire.ErrMalformed
		}
		rec, err := store.DecodeRecord(key, raw)
		if err == nil {
			err = replica.ValidateBallot(rec.Ballot)
		}
		if err != nil {
			return nil, err
		}
		entries = append(entries, store.Entry{Hash: hash, Key: key, Record: rec})
	}
	return entries, in.Finish()
}

func (m *Migrator) handleTransferCompressed(in *wire.Reader, b kv.Bucket, epoch kv.Epoch) ([]byte, error) {
	body, err := decompressBody(in.Rest())
	if err != nil {
		return nil, err
	}
	return m.handleTransfer(wire.NewReader(body), b, epoch)
}

// handleTransfer installs records that a current replica knows to be chosen. It responds once they
// are durable. The request can name a level of the bucket's Merkle tree. The response then has that level's
// digests, which the sender compares with its own.
func (m *Migrator) handleTransfer(in *wire.Reader, b kv.Bucket, epoch kv.Epoch) ([]byte, error) {
	level := in.U8()
	if level > maxLevel && level != noDigests {
		return nil, wire.ErrMalformed
	}
	entries, err := readRecords(in, m.Topology().Space(), b)
	if err != nil {
		return nil, err
	}
	installing := m.Replica.InstallAll(b, epoch, entries)
	// InstallAll has applied the records and updated the Merkle tree, but has not waited for the fsync.
	// Take the digests before waiting for the install, so that both share one fsync.
	waitForDigests := m.startDigests(b, level)
	// others are the completed calls for the records that were not installed in bulk.
	installed, others, err := installing.Wait()
	if err != nil {
		return nil, err
	}
	m.Counters.Installed.Add(int64(installed))
	// The replica rejects a strong key's record (c.Causal is nil) if it has promised a higher ballot. The key then
	// needs a CASPaxos round, which ReplicateKeys runs. changedEpoch is when the replica set last changed.
	changedEpoch := m.Topology().Route(b).ChangedEpoch
	var failed byte
	var rejected [][]byte
	for _, c := range others {
		// The sender detects rejected and locally corrupt records by comparing digests. Corrupt ones
		// are restored after the migration, when W other replicas have them.
		switch result := m.RecordInstall(c); {
		case result == bucketrpc.InstallFailed && !errors.Is(c.Err, store.ErrCorrupt):
			failed = 1
		case result == bucketrpc.InstallRejected && c.Causal == nil && c.RecordEpoch >= changedEpoch:
			// A round rewrites a chosen value only if it predates the migration, or if the round's own replica lacks
			// it (needsReplication in package round). This value is from the migration and the sender has it, so a
			// round on the sender would write nothing. The round therefore runs here.
			rejected = append(rejected, slices.Clone(c.Key))
		}
	}
	digests, err := waitForDigests()
	if err == nil {
		err = m.ReplicateKeys(rejected)
	}
	return append([]byte{byte(bucketrpc.StatusOK), failed}, digests...), err
}

// startDigests takes the bucket's digests at level, or at the deepest level that the tree has, and
// starts an fsync. The returned function waits for the fsync and returns the encoded digests.
func (m *Migrator) startDigests(b kv.Bucket, level byte) func() ([]byte, error) {
	if level == noDigests {
		return func() ([]byte, error) { return nil, nil }
	}
	for n := int(level); n >= 0; n-- {
		if digests, ok := m.Replica.Trees.AppendDigests(nil, b, n, nodesAtLevel(n)); ok {
			waitForSync := m.Replica.StartSync()
			return func() ([]byte, error) { return appendDigests(nil, n, digests), waitForSync() }
		}
	}
	return func() ([]byte, error) { return []byte{noDigests}, nil } // the tree is not built yet
}
