package transfer

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"

	"unkai"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// minRecord is the length of the shortest.
const minRecord = 1 + 1 + 1 + 18

// appendRecord appends a record that a job sends, without its promise.
func appendRecord(b []byte, e *store.Entry) []byte {
	rec := e.Record
	if len(rec.CausalMeta) == 0 {
		rec.Promise = rec.Ballot
	}
	b = binary.AppendUvarint(wire.AppendKey(b, e.Key), uint64(store.EncodedLen(&rec)))
	return store.AppendRecord(b, e.Key, &rec)
}

// readRecords reads such records to the message's end, as entry does.
func readRecords(in *wire.Reader, dst []store.Entry, space ring.Space, b unkai.Bucket) ([]store.Entry, error) {
	n := in.ListLen(minRecord, maxBatch/minRecord+1)
	dst = slices.Grow(dst, n)
	for range n {
		key := in.Key()
		raw := in.Bytes()
		hash := space.Hash(key)
		if in.Failed() || len(key) == 0 || len(key) > unkai.MaxKeyLen || space.Bucket(hash) != b {
			return dst, wire.ErrMalformed
		}
		rec, err := store.DecodeRecord(key, raw)
		if err == nil {
			err = replica.ValidateBallots(rec.Ballot)
		}
		if err != nil {
			return dst, err
		}
		dst = append(dst, store.Entry{Hash: hash, Key: key, Record: rec})
	}
	return dst, in.Finish()
}

// servePacked does what serveTransfer does with records that are compressed.
func (m *Migrator) servePacked(in *wire.Reader, b unkai.Bucket, at unkai.Epoch) ([]byte, error) {
	room := messages.Get().(*[]byte)
	defer messages.Put(room)
	body, err := unpack(*room, in.Rest())
	if err != nil {
		return nil, err
	}
	if cap(body) <= keptMessage {
		*room = body
	}
	return m.serveTransfer(wire.NewReader(body), b, at)
}

// serveTransfer takes over records that a present replica knows to be chosen.
func (m *Migrator) serveTransfer(in *wire.Reader, b unkai.Bucket, at unkai.Epoch) ([]byte, error) {
	level := in.U8()
	if level > maxLevel && level != noSums {
		return nil, wire.ErrMalformed
	}
	room := entriesOf.Get().(*[]store.Entry)
	entries, err := readRecords(in, (*room)[:0], m.Topology().Space(), b)
	defer func() {
		clear(entries) // they alias the message
		*room = entries
		entriesOf.Put(room)
	}()
	if err != nil {
		return nil, err
	}
	installing := m.Replica.InstallAll(b, at, entries)
	// Before it is durable: so both wait for the same sync.
	reported := m.report(b, level)
	installed, others, err := installing.Wait()
	if err != nil {
		return nil, err
	}
	m.Counters.Installed.Add(int64(installed))
	failed := byte(0) // what was refused is told by the tree
	for _, c := range others {
		// So is what is damaged here: it is restored when the bucket has arrived, and W of
		// the others hold it by then.
		if m.RecordInstall(c) == bucketrpc.InstallFailed && !errors.Is(c.Err, store.ErrCorrupt) {
			failed = 1
		}
	}
	sums, err := reported()
	return append([]byte{byte(bucketrpc.StatusOK), failed}, sums...), err
}

// entriesOf keeps the memory of records that are taken over.
var entriesOf = sync.Pool{New: func() any { return new([]store.Entry) }}

// report begins to tell what this replica holds of a bucket, and gives what waits until
// that is durable.
func (m *Migrator) report(b unkai.Bucket, level byte) func() ([]byte, error) {
	if level == noSums {
		return func() ([]byte, error) { return nil, nil }
	}
	for n := int(level); n >= 0; n-- {
		if sums, ok := m.Replica.AppendDigests(nil, b, n, nodesOf(n)); ok {
			durable := m.Replica.StartSync()
			return func() ([]byte, error) { return appendSums(nil, n, sums), durable() }
		}
	}
	return func() ([]byte, error) { return []byte{noSums}, nil } // it has to be counted first
}
