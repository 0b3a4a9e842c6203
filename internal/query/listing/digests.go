package listing

import (
	"context"
	"fmt"
	"math/bits"
	"math/rand/v2"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

// Digests summarize a bucket at one time, with one digest per slice of its hash range. If a slice's digest
// is unchanged, no key in it has changed. An expired item counts as changed only once a write replaces it,
// normally with a tombstone. An incremental backup compares the digests with those of its previous run, and
// lists only the slices that differ.
type Digests struct {
	Hashes store.HashRange // The bucket's hash range
	// FenceEpoch is the epoch of the last flush (flush_all, or that of a prefix) or consistency mode
	// change. Digests with different fence epochs are not comparable.
	FenceEpoch unkai.Epoch
	// Values are the digests of equal slices, in hash order. Their number is a power of two. A
	// digest is random where the replicas differ. Values is empty if a replica has not built its
	// Merkle tree yet.
	Values []uint64
}

// fetchDigests returns a bucket's digests for at most 2^level slices, or fewer if it has few keys.
// Call it before listing the keys, so that ChangedSince finds the changes made during the listing.
// It also returns the call, which records the replicas that responded.
//
// Those replicas start a change journal for backup c, which lists the keys that change from now on. The
// digests tell the next run which slices have changed. The journal lets it fetch only the changed keys
// of those slices (changes.go).
func (l *Lister) fetchDigests(ctx context.Context, b unkai.Bucket, level int, c BackupID) (out Digests, p *quorumCall, err error) {
	level = min(max(level, 0), merkle.MaxDepth)
	err = withRetries(ctx, func(ctx context.Context) error {
		// The request covers all prefixes, and is the same for every replica because none returns values.
		p = l.newQuorumCall(bucketrpc.MsgKeyDigests, b, nil, func(bool) []byte { return appendBackupID([]byte{byte(level)}, c) })
		if err := p.collectResponses(ctx, false); err != nil { // Calls only as many replicas as a listing needs
			return err
		}
		out, err = p.mergeDigests()
		return err
	})
	return out, p, err
}

// mergeDigests combines the responses to MsgKeyDigests at the coarsest level among them. Each has a
// list of 8-byte digests, and then the byte 1 if the replica's journal has all changes since the
// backup's previous run. It ignores the members that do not serve reads, such as a migration's targets.
func (p *quorumCall) mergeDigests() (Digests, error) {
	space := p.top.Space()
	out := Digests{
		FenceEpoch: max(p.top.LastFlushEpoch(), p.top.ModeEpoch),
		Hashes:     store.HashRange{First: space.FirstHash(p.bucket), Last: space.LastHash(p.bucket)},
	}
	for i, reply := range p.replies[:len(p.route.CurrentReplicas())] {
		if !p.responded.Has(i) {
			continue
		}
		in := wire.NewReader(reply)
		digests := wire.ReadList(in, 8, 1<<merkle.MaxDepth, in.U64)
		if in.Len() > 0 && in.U8() != 0 {
			p.journals = p.journals.With(i)
		}
		if err := in.Finish(); err != nil || bits.OnesCount(uint(len(digests))) > 1 {
			return out, fmt.Errorf("digests of bucket %d: %w", p.bucket, wire.ErrMalformed)
		}
		if len(digests) == 0 {
			out.Values = nil
			return out, nil
		}
		if out.Values == nil {
			out.Values = digests
			continue
		}
		n := min(len(digests), len(out.Values))
		out.Values, digests = foldDigests(out.Values, n), foldDigests(digests, n)
		for i := range digests {
			if digests[i] != out.Values[i] {
				out.Values[i] = rand.Uint64()
			}
		}
	}
	return out, nil
}

// foldDigests adds up adjacent digests to get n slices. The sum of a random digest and others is
// random too.
func foldDigests(digests []uint64, n int) []uint64 {
	if len(digests) == n {
		return digests
	}
	out := make([]uint64, n)
	for i, s := range digests {
		out[i*n/len(digests)] += s
	}
	return out
}

// ChangedSince returns the hash ranges in which keys may have changed since the earlier digests
// were taken.
func (d *Digests) ChangedSince(since *Digests) (out []store.HashRange) {
	n := min(len(d.Values), len(since.Values))
	if n == 0 || d.FenceEpoch != since.FenceEpoch || d.Hashes != since.Hashes {
		return []store.HashRange{d.Hashes}
	}
	current, previous := foldDigests(d.Values, n), foldDigests(since.Values, n)
	width := d.sliceWidth(n)
	for i := range current {
		if current[i] == previous[i] {
			continue
		}
		r := store.HashRange{First: d.Hashes.First + uint64(i)*width, Last: d.Hashes.First + uint64(i+1)*width - 1}
		if len(out) > 0 && out[len(out)-1].Last+1 == r.First {
			out[len(out)-1].Last = r.Last
		} else {
			out = append(out, r)
		}
	}
	return out
}

func (d *Digests) sliceWidth(n int) uint64 { return (d.Hashes.Last-d.Hashes.First)/uint64(n) + 1 }

func (d *Digests) sliceIndex(hash uint64) int {
	return int((hash - d.Hashes.First) / d.sliceWidth(len(d.Values)))
}

// handleKeyDigests serves MsgKeyDigests at a replica. The digests may include writes that are not yet
// durable, and that a crash could undo. It therefore waits for those writes before it responds, as far
// as the sync policy requires.
func (l *Lister) handleKeyDigests(b unkai.Bucket, in *wire.Reader) ([]byte, error) {
	level, c := int(in.U8()), readBackupID(in)
	if err := in.Finish(); err != nil || level > merkle.MaxDepth {
		return nil, wire.ErrMalformed
	}
	if err := l.Replica.Trees.EnsureTree(context.Background(), b, level); err != nil {
		l.Log.Debug("failed to build a bucket's Merkle tree for a backup", "bucket", b, "err", err)
	}
	digests, hasJournal := l.Replica.Trees.StartBackup(b, level, c) // No digests while the Merkle tree is being rebuilt
	out := wire.AppendList([]byte{byte(bucketrpc.StatusOK)}, digests, wire.AppendU64)
	if hasJournal {
		out = append(out, 1)
	}
	return out, l.Replica.AwaitWrites()
}
