package repair

import (
	"context"
	"errors"
	"math/bits"
	"slices"

	"unkai"
	"unkai/internal/core/merkle"
	"unkai/internal/core/register"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
)

// lack is a record that some replicas hold and others do not.
type lack struct {
	key     string
	version version
	from    int    // who holds it
	lacking uint64 // who does not, a bit for each
	chosen  bool   // it is known to be
	purged  bool   // it is a tombstone that somebody who does not hold it makes up for
}

// repairLeaves makes the replicas equal in some leaves. It notes in which of them somebody
// holds a tombstone that others have purged, or might as well have.
func (s *session) repairLeaves(ctx context.Context, leaves []uint32, purged map[uint32]struct{}) error {
	lists, err := s.lists(ctx, leaves)
	if errors.Is(err, bucketrpc.ErrTooLarge) && len(leaves) > 1 {
		half := len(leaves) / 2
		return errors.Join(s.repairLeaves(ctx, leaves[:half], purged), s.repairLeaves(ctx, leaves[half:], purged))
	}
	if err != nil {
		return err
	}
	sent, rounds := make([][]lack, len(s.who)), make([][][]byte, len(s.who))
	for _, key := range keys(lists) {
		l, ok := s.lack(lists, key)
		if ok {
			s.keys++
		}
		switch {
		case !ok:
			if l.purged {
				purged[merkle.NodeIndex(l.version.hash, uint(bits.TrailingZeros(uint(s.top.Buckets))), s.depth)] = struct{}{}
			}
		case l.chosen:
			sent[l.from] = append(sent[l.from], l)
		default:
			// Only a round can tell what becomes of it. It is begun where it is held:
			// the others may be content with what they have.
			rounds[l.from] = append(rounds[l.from], []byte(key))
		}
	}
	for w := range s.who {
		for part := range slices.Chunk(sent[w], maxKeys) {
			if err := s.send(ctx, w, part); err != nil {
				return err
			}
		}
	}
	return s.everyone(ctx, func(w int) error { return s.replicateAt(ctx, w, rounds[w]) })
}

// lack says who lacks what of a key, if anybody does.
func (s *session) lack(lists []list, key string) (lack, bool) {
	if s.top.IsEventual([]byte(key)) {
		return differ(lists, key)
	}
	l := lack{key: key, from: -1}
	for w := range lists {
		v, ok := lists[w].held[key]
		if !ok || s.top.IsFlushed(v.epoch) {
			continue
		}
		if l.from < 0 || (register.State{Accepted: v.ballot, Epoch: v.epoch}).IsNewerThan(l.version.epoch, l.version.ballot) {
			l.version, l.from = v, w
		}
	}
	if l.from < 0 {
		return l, false
	}
	var same []unkai.NodeID
	for w := range lists {
		v, ok := lists[w].held[key]
		switch {
		case ok && v.ballot == l.version.ballot:
			same = append(same, s.who[w])
		case !ok && l.version.tombstone && l.version.ballot <= lists[w].forgot:
			l.purged = true // there, or might as well have been
		default:
			l.lacking |= 1 << w
		}
	}
	route := s.route
	l.chosen = route.IsChosen(l.version.epoch, holders(route, same))
	return l, l.lacking != 0
}

// differ says whether replicas know different things of an always writable key. What they know
// together is found by who holds something.
func differ(lists []list, key string) (lack, bool) {
	l, same := lack{key: key, from: -1}, true
	for w := range lists {
		v, ok := lists[w].held[key]
		if ok && l.from < 0 {
			l.from, l.version = w, v
		}
		same = same && ok && v.ballot == l.version.ballot
	}
	return l, !same
}

// send has chosen records of one holder installed by those who lack them, a message
// at a time: values are long.
func (s *session) send(ctx context.Context, from int, lacks []lack) error {
	for len(lacks) > 0 {
		entries, about, err := s.fetch(ctx, from, lacks)
		if err == nil {
			err = s.spread(ctx, entries, lacks[:about])
		}
		if err != nil {
			return err
		}
		lacks = lacks[about:]
	}
	return nil
}

// spread gives records to those who lack them.
func (s *session) spread(ctx context.Context, entries []entry, lacks []lack) error {
	byKey := make(map[string]*entry, len(entries))
	for i := range entries {
		byKey[string(entries[i].key)] = &entries[i]
	}
	return s.everyone(ctx, func(w int) error {
		var given []*entry
		for i := range lacks {
			e := byKey[lacks[i].key]
			if lacks[i].lacking&(1<<w) != 0 && e != nil && e.record.Ballot == lacks[i].version.ballot {
				given = append(given, e)
			}
		}
		results, err := s.give(ctx, w, given)
		var rounds [][]byte // something higher was promised there: a round comes above it
		for i, f := range results {
			switch f {
			case bucketrpc.Installed:
				s.tally.sent.Add(1)
			case bucketrpc.InstallRejected:
				rounds = append(rounds, given[i].key)
			case bucketrpc.InstallFailed:
				s.tally.failed.Add(1)
			}
		}
		return errors.Join(err, s.replicateAt(ctx, w, rounds))
	})
}

// fetch gets the first records that are lacking from their holder, as many as a
// message has, without those that have changed. It tells also how many those were
// about.
func (s *session) fetch(ctx context.Context, from int, lacks []lack) (got []entry, about int, err error) {
	wanted := make([]want, len(lacks))
	for i, l := range lacks {
		wanted[i] = want{l.version.hash, l.version.ballot, []byte(l.key)}
	}
	if from == 0 {
		got, err = s.records(s.bucket, wanted)
	} else {
		got, err = s.fetchFrom(ctx, s.who[from], s.top.Space(), wanted)
	}
	if err != nil || len(got) == 0 {
		return nil, len(lacks), err
	}
	last := got[len(got)-1].key
	at := slices.IndexFunc(wanted, func(w want) bool { return string(w.key) == string(last) })
	if at < 0 {
		return nil, 0, wire.ErrMalformed
	}
	return got, at + 1, nil
}

func (s *session) fetchFrom(ctx context.Context, from unkai.NodeID, space ring.Space, wanted []want) ([]entry, error) {
	q := wire.AppendU32(s.about(bucketrpc.MsgFetchRecords), uint32(len(wanted)))
	for _, w := range wanted {
		q = wire.AppendKey(wire.AppendU64(wire.AppendU64(q, w.hash), uint64(w.ballot)), w.key)
	}
	in, err := s.askOne(ctx, from, q)
	if err != nil {
		return nil, err
	}
	got := make([]entry, in.ListLen(17, maxKeys))
	for i := range got {
		if got[i], err = readEntry(in, space, s.bucket); err != nil {
			return nil, err
		}
	}
	return got, in.Finish()
}

// give has one replica install records, and tells what became of each.
func (s *session) give(ctx context.Context, w int, given []*entry) (results []bucketrpc.InstallResult, err error) {
	if w == 0 {
		calls := make([]replica.Call, len(given))
		for i, e := range given {
			calls[i] = e.installation(s.bucket, s.route.Epoch)
		}
		return s.install(calls), nil
	}
	for len(given) > 0 {
		q := s.about(bucketrpc.MsgInstall)
		at := len(q)
		q = wire.AppendU32(q, 0)
		n := 0
		for n < len(given) && len(q) < maxRecords {
			q = appendEntry(q, given[n])
			n++
		}
		copy(q[at:], wire.AppendU32(nil, uint32(n)))
		in, err := s.askOne(ctx, s.who[w], q)
		if err != nil {
			return results, err
		}
		if in.ListLen(1, maxKeys) != n {
			return results, wire.ErrMalformed
		}
		for range n {
			f := bucketrpc.InstallResult(in.U8())
			if f == bucketrpc.Installed {
				s.Counters.Sent.Add(1)
			}
			results = append(results, f)
		}
		given = given[n:]
	}
	return results, nil
}

// replicateAt has a replica's own coordinator have a round at each key.
func (s *session) replicateAt(ctx context.Context, w int, keys [][]byte) error {
	s.tally.rounds.Add(int64(len(keys)))
	if w == 0 {
		return s.ReplicateKeys(keys)
	}
	for part := range slices.Chunk(keys, maxReplicated) {
		q := wire.AppendU32(s.about(bucketrpc.MsgReplicate), uint32(len(part)))
		for _, key := range part {
			q = wire.AppendKey(q, key)
		}
		if _, err := s.askOne(ctx, s.who[w], q); err != nil {
			return err
		}
	}
	return nil
}

// maxReplicated is at how many keys a replica is asked to have a round at once.
const maxReplicated = 128
