package listing

import (
	"context"
	"errors"
	"slices"

	"unkai"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// This file serves and reads change journals. A replica's journal lists the keys of a bucket that
// changed since a backup's previous run. With it, an incremental backup fetches only those keys, and
// not the whole hash ranges whose digests differ.

// BackupID identifies a backup and its current and previous run.
type BackupID = replica.BackupID

// backupIDLen is the encoded size of a BackupID.
//
// A MsgChanges request is a MsgListKeys request with a BackupID after the bucket and its epoch. The
// response is a MsgListKeys response preceded by a list of all changes from the first hash on: 8
// bytes of hash and 8 bytes of digest delta each.
const backupIDLen = 8 + 4 + 4

// minChangeBytes is the minimum byte limit of a MsgChanges request. Without it, each change could
// need its own RPC.
const minChangeBytes = 16 << 10

// appendBackupID omits a zero ID. The ID is optional at the end of a MsgKeyDigests request.
func appendBackupID(b []byte, c BackupID) []byte {
	if c.ID == 0 {
		return b
	}
	return wire.AppendU32(wire.AppendU32(wire.AppendU64(b, c.ID), c.PrevRun), c.Run)
}

func readBackupID(in *wire.Reader) BackupID {
	if in.Len() < backupIDLen {
		return BackupID{}
	}
	return BackupID{ID: in.U64(), PrevRun: in.U32(), Run: in.U32()}
}

func (l *Lister) handleChanges(b unkai.Bucket, in *wire.Reader) ([]byte, error) {
	c := readBackupID(in)
	q, flags, err := readListRequest(in)
	if err != nil {
		return nil, err
	}
	changes, known := l.Replica.Trees.ChangedKeys(b, c)
	if !known {
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	changes = slices.DeleteFunc(changes, func(c replica.ChangedKey) bool { return c.Hash < q.hashes.First })
	out := wire.AppendU32([]byte{byte(bucketrpc.StatusOK)}, uint32(len(changes)))
	for i := range changes {
		out = wire.AppendU64(wire.AppendU64(out, changes[i].Hash), changes[i].Delta)
	}
	s := listScan{listRequest: q, flags: flags}
	err = l.runScan(&s, func() error {
		var buf []byte
		for i := range changes {
			c := &changes[i]
			e := store.Entry{Hash: c.Hash, Key: []byte(c.Key)}
			f, value, err := l.Replica.Get(b, e.Hash, e.Key, buf[:0])
			if errors.Is(err, store.ErrCorrupt) {
				l.Replica.CheckRecord(b, e.Hash, e.Key)
			} else if err != nil {
				return err
			}
			e.Record, buf = f.Record, value
			e.Record.Tombstone = e.Record.Tombstone || e.Record.Ballot == 0
			// A record that changed again does not match the digests, and other replicas may lack
			// it. Flag it as corrupt, so that the caller reads the key.
			if !s.addRecord(&e, err != nil || replica.RecordVersion(&f.Record) != c.LastVersion) {
				break
			}
		}
		return nil
	})
	return s.appendResponse(out), err
}

// ChangedKeys iterates over the keys in a replica's change journal for one bucket.
// A group is the one record that holds all keys with the same hash tag (groups.go).
type ChangedKeys struct {
	bucketListing
	backup    BackupID
	source    int // Index of the member that has the journal
	byteLimit int
	replicas  []*recordCursor // One per replica that returned digests; all are given the source's record
	deltas    []byte          // Encoded pairs of a hash and the change of its digest
	page      []byte          // The MsgListKeys response that Next decodes
	// skipRanges are the remaining hash ranges that the caller lists in full. Next skips their
	// keys.
	skipRanges []store.HashRange
	// groups has the hash of each changed group that Next has passed. Only a range can replace a group in a
	// backup, because the record does not show which members were deleted.
	groups []store.HashRange
}

// openChangedKeys fetches the first page of a backup's change journal. It fails if no replica can
// supply the journal.
func (p *quorumCall) openChangedKeys(ctx context.Context, c replica.BackupID, byteLimit int) (*ChangedKeys, error) {
	ck := &ChangedKeys{
		bucketListing: bucketListing{quorumCall: p, query: &unkai.List{Values: true, Siblings: true}},
		backup:        c,
		byteLimit:     max(byteLimit, minChangeBytes),
		source:        p.pickReplica(p.journals),
	}
	if ck.source < 0 {
		return nil, errUnreachable
	}
	for i := range p.route.CurrentReplicas() {
		if p.responded.Has(i) {
			ck.replicas = append(ck.replicas, &recordCursor{member: i})
		}
	}
	space := p.top.Space()
	if err := ck.fetchPage(ctx, store.HashRange{First: space.FirstHash(p.bucket), Last: space.LastHash(p.bucket)}); err != nil {
		return nil, err
	}
	return ck, nil
}

// fetchPage requests records from the source. Their values count against the byte limit (countValues).
// Every response has deltas, but the caller applies only those of the first page.
func (ck *ChangedKeys) fetchPage(ctx context.Context, hashes store.HashRange) error {
	q := listRequest{hashes: hashes, limit: maxLimit, bytes: min(ck.byteLimit, maxBytes)}
	body := func(bool) []byte { return q.appendTo(appendBackupID(nil, ck.backup), wantValues|countValues) }
	p := ck.newQuorumCall(bucketrpc.MsgChanges, ck.bucket, nil, body)
	p.top, p.route = ck.top, ck.route
	reply, err := p.callReplica(ctx, ck.route.Members[ck.source], false /* values: body ignores it */)
	if err != nil {
		return err
	}
	in := wire.NewReader(reply)
	const deltaLen = 8 + 8
	ck.deltas = in.Next(deltaLen * in.ListLen(deltaLen, in.Len()))
	ck.page = in.Rest()
	if in.Failed() {
		return wire.ErrMalformed
	}
	return nil
}

// applyDeltas adds the journal's digest deltas to earlier digests.
// A range's digest is the sum of its records' digests, and a delta is the change of one record's digest. If the
// result equals the current digest, the journal explains all changes in that range.
func (ck *ChangedKeys) applyDeltas(to *Digests) {
	for in := wire.NewReader(ck.deltas); in.Len() > 0; {
		i := to.sliceIndex(in.U64())
		to.Values[i] += in.U64()
	}
}

// Next returns the next page of changed keys, in hash order. A key without an item no longer
// exists. It omits groups; see BucketDiff.AddChangedGroups.
func (ck *ChangedKeys) Next(ctx context.Context) (keys []unkai.Listed, done bool, err error) {
	r, err := newRecordCursor(ck.source, ck.page)
	var m mergeResult
	for ; err == nil && !r.ended; err = r.next() {
		for len(ck.skipRanges) > 0 && ck.skipRanges[0].Last < r.current.hash {
			ck.skipRanges = ck.skipRanges[1:]
		}
		if len(ck.skipRanges) > 0 && ck.skipRanges[0].First <= r.current.hash {
			continue
		}
		if ck.top.IsGrouped(r.current.key) {
			ck.groups = append(ck.groups, store.HashRange{First: r.current.hash, Last: r.current.hash})
			continue
		}
		// Outside skipRanges, these replicas returned equal digests, so the source's record stands for all of them.
		for _, s := range ck.replicas {
			s.current = r.current
		}
		listed := unkai.Listed{Key: r.current.key, Hash: r.current.hash}
		if _, certain := ck.resolveKey(ck.replicas, &listed); !certain {
			m.uncertain = append(m.uncertain, len(m.keys))
		}
		m.keys = append(m.keys, listed)
	}
	if err == nil {
		err = ck.readUncertainKeys(&m)
	}
	last := ck.top.Space().LastHash(ck.bucket)
	if err != nil || r.covered >= last {
		return m.keys, true, err
	}
	return m.keys, false, ck.fetchPage(ctx, store.HashRange{First: r.covered + 1, Last: last})
}
