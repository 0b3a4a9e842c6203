package repair

import (
	"context"
	"errors"
	"math/bits"
	"slices"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/core/register"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// This file repairs the records below the differing leaves of a bucket's Merkle trees. A strong key's newest
// version is chosen if a write quorum holds it, and is then copied directly. Any other difference is resolved by
// replicating the key. The variables w and from are indexes in session.replicas, where 0 is this node.

// keyDiff describes how the replicas differ on one key.
type keyDiff struct {
	key     string
	version version
	from    int    // index of a replica that has the version
	missing uint64 // bit mask of the replicas that do not
	chosen  bool   // the version is known to be chosen
	purged  bool   // it is a tombstone that some replica's minimum ballot covers
}

// repairSubtrees makes the replicas equal below some tree nodes. It adds to purged the leaves with a
// tombstone that other replicas have purged, or that their minimum ballot covers.
// Such a tombstone is not copied to those replicas. The digests of its leaf still differ, and purged lets the caller
// treat the replicas as equal.
func (s *session) repairSubtrees(ctx context.Context, level int, nodes []uint32, purged map[uint32]struct{}) error {
	lists, err := s.fetchVersions(ctx, level, nodes)
	if errors.Is(err, bucketrpc.ErrTooLarge) && (len(nodes) > 1 || level < merkle.MaxDepth) {
		return s.repairHalves(ctx, level, nodes, purged)
	}
	if err != nil {
		return err
	}
	toCopy, rounds := make([][]keyDiff, len(s.replicas)), make([][][]byte, len(s.replicas))
	for _, key := range sortedKeys(lists) {
		d, ok := s.diffKey(lists, key)
		if ok {
			s.differingKeys++
		}
		switch {
		case !ok:
			if d.purged {
				bucketBits := uint(bits.TrailingZeros(uint(s.top.Buckets)))
				purged[merkle.NodeIndex(d.version.hash, bucketBits, s.depth)] = struct{}{}
			}
		case d.chosen:
			toCopy[d.from] = append(toCopy[d.from], d)
		default:
			// Only a round can resolve the key. Start it on the replica that has the version, because a quorum of the
			// others may already agree without it.
			rounds[d.from] = append(rounds[d.from], []byte(key))
		}
	}
	if err := s.copyInChunks(ctx, toCopy); err != nil {
		return err
	}
	return s.forEachReplica(ctx, func(w int) error { return s.runRoundsOn(ctx, w, rounds[w]) })
}

// repairHalves is repairSubtrees for nodes whose list of versions is too large for one response. It splits a single
// node into its children, even below the leaves. The session has the depth of the shallowest tree, so a replica that
// has missed nearly all of a bucket would otherwise never catch up.
func (s *session) repairHalves(ctx context.Context, level int, nodes []uint32, purged map[uint32]struct{}) error {
	if half := len(nodes) / 2; half > 0 {
		err := s.repairSubtrees(ctx, level, nodes[:half], purged)
		return errors.Join(err, s.repairSubtrees(ctx, level, nodes[half:], purged))
	}
	// Stop at the first error, or a replica that rejects every list would get a request for each possible node.
	if err := s.repairSubtrees(ctx, level+1, []uint32{2 * nodes[0]}, purged); err != nil {
		return err
	}
	return s.repairSubtrees(ctx, level+1, []uint32{2*nodes[0] + 1}, purged)
}

// diffKey finds the newest version of a key and reports whether any replica lacks it.
func (s *session) diffKey(lists []versionList, key string) (keyDiff, bool) {
	if s.top.IsEventual([]byte(key)) {
		return diffEventualKey(lists, key)
	}
	d := keyDiff{key: key, from: -1}
	for w := range lists {
		v, ok := lists[w].versions[key]
		if !ok || s.top.IsFlushed([]byte(key), v.epoch) {
			continue
		}
		state := register.State{Accepted: v.ballot, Epoch: v.epoch}
		if d.from < 0 || state.IsNewerThan(d.version.epoch, d.version.ballot) {
			d.version, d.from = v, w
		}
	}
	if d.from < 0 {
		return d, false
	}
	var same []kv.NodeID
	for w := range lists {
		v, ok := lists[w].versions[key]
		switch {
		case ok && v.ballot == d.version.ballot:
			same = append(same, s.replicas[w])
		case !ok && d.version.tombstone && d.version.ballot <= lists[w].minBallot:
			d.purged = true // purged there, or covered as if it had been
		default:
			d.missing |= 1 << w
		}
	}
	route := s.route
	d.chosen = route.IsChosen(d.version.epoch, memberMask(route, same))
	return d, d.missing != 0
}

// diffEventualKey reports whether the replicas differ on an always-writable key. The first replica
// that has a record will merge the versions.
// For such a key, version.ballot is a digest of all merged changes (replica.RecordVersion). Equal values therefore
// mean equal records.
func diffEventualKey(lists []versionList, key string) (keyDiff, bool) {
	d, same := keyDiff{key: key, from: -1}, true
	for w := range lists {
		v, ok := lists[w].versions[key]
		if ok && d.from < 0 {
			d.from, d.version = w, v
		}
		same = same && ok && v.ballot == d.version.ballot
	}
	return d, !same
}

// copyInChunks copies the chosen records of each replica to those that lack them. It copies several
// chunks concurrently if the replicas are far apart.
func (s *session) copyInChunks(ctx context.Context, bySource [][]keyDiff) error {
	var chunks errgroup.Group
	chunks.SetLimit(s.DistanceFactor(s.peers))
	var failed atomic.Bool
	for from, diffs := range bySource {
		for chunk := range slices.Chunk(diffs, maxKeys) {
			chunks.Go(func() error {
				if failed.Load() {
					return nil // Wait returns the first error
				}
				bytes := s.estimateMessageBytes(len(chunk))
				err := s.copyWindow.Acquire(ctx, bytes)
				if err == nil {
					defer s.copyWindow.Release(bytes)
					err = s.copyRecords(ctx, from, chunk)
				}
				if err != nil {
					failed.Store(true)
				}
				return err
			})
		}
	}
	return chunks.Wait()
}

// estimateMessageBytes returns the size of the first message for this many records, if they have
// the mean size of the local ones.
func (s *session) estimateMessageBytes(records int) int64 {
	stats := s.Replica.StoreStats()
	if stats.Items <= 0 {
		return maxRecordBytes
	}
	return min(max(int64(records)*(stats.Bytes/stats.Items), minCopyBytes), maxRecordBytes)
}

// exchangeRecords is callReplica for a request or response with records. A slow response lowers the
// copy rate.
func (s *session) exchangeRecords(ctx context.Context, to kv.NodeID, request []byte) (*wire.Reader, error) {
	start := time.Now()
	in, err := s.callReplica(ctx, to, request)
	s.RecordResponse(to, time.Since(start), false /* rejected */)
	return in, err
}

// copyRecords copies chosen records from one replica to those that lack them. It fetches one
// message at a time, because values can be large.
func (s *session) copyRecords(ctx context.Context, from int, diffs []keyDiff) error {
	for len(diffs) > 0 {
		entries, consumed, err := s.fetchRecords(ctx, from, diffs)
		if err == nil {
			err = s.installOnReplicas(ctx, entries, diffs[:consumed])
		}
		if err != nil {
			return err
		}
		diffs = diffs[consumed:]
	}
	return nil
}

// installOnReplicas installs the fetched entries on the replicas that lack them.
func (s *session) installOnReplicas(ctx context.Context, entries []entry, diffs []keyDiff) error {
	byKey := make(map[string]*entry, len(entries))
	for i := range entries {
		byKey[string(entries[i].key)] = &entries[i]
	}
	return s.forEachReplica(ctx, func(w int) error {
		var toInstall []*entry
		for i := range diffs {
			e := byKey[diffs[i].key]
			if diffs[i].missing&(1<<w) != 0 && e != nil && e.record.Ballot == diffs[i].version.ballot {
				toInstall = append(toInstall, e)
			}
		}
		results, err := s.installOnReplica(ctx, w, toInstall)
		var rounds [][]byte // keys with a higher promise, which only a round can exceed
		for i, result := range results {
			switch result {
			case bucketrpc.Installed:
				s.totals.sent.Add(1)
			case bucketrpc.InstallRejected:
				rounds = append(rounds, toInstall[i].key)
			case bucketrpc.InstallFailed:
				s.totals.failed.Add(1)
			}
		}
		return errors.Join(err, s.runRoundsOn(ctx, w, rounds))
	})
}

// fetchRecords fetches the records of a prefix of diffs, as many as fit in a message, and omits
// those that have changed. It also returns the length of that prefix.
func (s *session) fetchRecords(
	ctx context.Context, from int, diffs []keyDiff,
) (fetched []entry, consumed int, err error) {
	wanted := make([]recordRef, len(diffs))
	for i, d := range diffs {
		wanted[i] = recordRef{d.version.hash, d.version.ballot, []byte(d.key)}
	}
	if from == 0 {
		fetched, err = s.readLocalRecords(s.bucket, wanted)
	} else {
		fetched, err = s.fetchRemoteRecords(ctx, s.replicas[from], s.top.Space(), wanted)
	}
	if err != nil || len(fetched) == 0 {
		return nil, len(diffs), err
	}
	last := fetched[len(fetched)-1].key
	at := slices.IndexFunc(wanted, func(w recordRef) bool { return string(w.key) == string(last) })
	if at < 0 {
		return nil, 0, wire.ErrMalformed
	}
	return fetched, at + 1, nil
}

func (s *session) fetchRemoteRecords(
	ctx context.Context, from kv.NodeID, space ring.Space, wanted []recordRef,
) ([]entry, error) {
	request := wire.AppendU32(s.newRequest(bucketrpc.MsgFetchRecords), uint32(len(wanted)))
	for _, w := range wanted {
		request = wire.AppendKey(wire.AppendU64(wire.AppendU64(request, w.hash), uint64(w.ballot)), w.key)
	}
	in, err := s.exchangeRecords(ctx, from, request)
	if err != nil {
		return nil, err
	}
	fetched := make([]entry, in.ListLen(minRecordRefLen, maxKeys)) // an entry is longer than its reference
	for i := range fetched {
		if fetched[i], err = readEntry(in, space, s.bucket); err != nil {
			return nil, err
		}
	}
	return fetched, in.Finish()
}

func (s *session) installOnReplica(
	ctx context.Context, w int, toInstall []*entry,
) (results []bucketrpc.InstallResult, err error) {
	if w == 0 {
		calls := make([]replica.Call, len(toInstall))
		for i, e := range toInstall {
			calls[i] = e.installCall(s.bucket, s.route.Epoch)
		}
		return s.installLocally(calls), nil
	}
	for len(toInstall) > 0 {
		request := s.newRequest(bucketrpc.MsgInstall)
		at := len(request)
		request = wire.AppendU32(request, 0)
		n := 0
		for n < len(toInstall) && len(request) < maxRecordBytes {
			request = appendEntry(request, toInstall[n])
			n++
		}
		copy(request[at:], wire.AppendU32(nil, uint32(n)))
		in, err := s.exchangeRecords(ctx, s.replicas[w], request)
		if err != nil {
			return results, err
		}
		if in.ListLen(1, maxKeys) != n {
			return results, wire.ErrMalformed
		}
		for range n {
			result := bucketrpc.InstallResult(in.U8())
			if result == bucketrpc.Installed {
				s.Counters.Sent.Add(1)
			}
			results = append(results, result)
		}
		toInstall = toInstall[n:]
	}
	return results, nil
}

// runRoundsOn makes the coordinator of replica w run a round for each key.
func (s *session) runRoundsOn(ctx context.Context, w int, keys [][]byte) error {
	s.totals.rounds.Add(int64(len(keys)))
	if w == 0 {
		return s.ReplicateKeys(keys)
	}
	for chunk := range slices.Chunk(keys, maxReplicateKeys) {
		request := wire.AppendList(s.newRequest(bucketrpc.MsgReplicate), chunk, wire.AppendKey)
		if _, err := s.callReplica(ctx, s.replicas[w], request); err != nil {
			return err
		}
	}
	return nil
}

// maxReplicateKeys limits the keys of a MsgReplicate request, whose response waits for all their rounds.
const maxReplicateKeys = 128
