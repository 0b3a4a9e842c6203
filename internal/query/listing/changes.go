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

// BackupID is one that somebody keeps of what the cluster holds.
type BackupID = replica.BackupID

// journalLevel is that of the first release whose nodes note what copies lack.
const journalLevel = 3

// The question MsgChanges has a copy, behind the bucket and its epoch, and goes on like MsgListKeys. So
// does the answer, behind a list of 8 hash, 8 by how much that changes the sum: of all changes from
// the first hash on.
const copyLen = 8 + 4 + 4

// leastRoom is for so many bytes of changes that there is always room, or each would be asked for alone.
const leastRoom = 16 << 10

func appendCopy(b []byte, c BackupID) []byte {
	if c.ID == 0 {
		return b
	}
	return wire.AppendU32(wire.AppendU32(wire.AppendU64(b, c.ID), c.PrevRun), c.Run)
}

func readCopy(in *wire.Reader) BackupID {
	if in.Len() < copyLen {
		return BackupID{}
	}
	return BackupID{ID: in.U64(), PrevRun: in.U32(), Run: in.U32()}
}

func (l *Lister) serveChanges(b unkai.Bucket, in *wire.Reader) ([]byte, error) {
	c := readCopy(in)
	q, wanted, err := readQuestion(in)
	if err != nil {
		return nil, err
	}
	changes, known := l.Replica.ChangedKeys(b, c)
	if !known {
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	changes = slices.DeleteFunc(changes, func(c replica.ChangedKey) bool { return c.Hash < q.hashes.First })
	out := wire.AppendU32([]byte{byte(bucketrpc.StatusOK)}, uint32(len(changes)))
	for i := range changes {
		out = wire.AppendU64(wire.AppendU64(out, changes[i].Hash), changes[i].Delta)
	}
	s := scan{question: q, wanted: wanted}
	err = l.scan(&s, func() error {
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
			// What has changed again is not what the sums say: nobody else needs to hold it.
			if !s.add(&e, err != nil || replica.RecordVersion(&f.Record) != c.LastVersion) {
				break
			}
		}
		return nil
	})
	return s.answer(out), err
}

// ChangedKeys are keys of a bucket that have changed, each by itself.
type ChangedKeys struct {
	asked
	copy   BackupID
	from   int // the member that has noted them
	room   int
	same   []*answer // as if all whose sums are known had said what one says
	deltas []byte
	page   []byte
	// told are ranges of hashes that are read as a whole, as far as they are not behind.
	told []store.HashRange
}

// apart asks for what a copy lacks. An error: nobody knows that any more.
func (p *poll) apart(ctx context.Context, c replica.BackupID, room int) (*ChangedKeys, error) {
	a := &ChangedKeys{asked: asked{poll: p, query: &unkai.List{Values: true, Siblings: true}}, copy: c, room: max(room, leastRoom), from: p.nearest(p.journals)}
	if a.from < 0 {
		return nil, errSilent
	}
	for i := range p.route.CurrentReplicas() {
		if p.heard.Has(i) {
			a.same = append(a.same, &answer{member: i})
		}
	}
	space := p.top.Space()
	if err := a.fetch(ctx, store.HashRange{First: space.FirstHash(p.bucket), Last: space.LastHash(p.bucket)}); err != nil {
		return nil, err
	}
	return a, nil
}

func (a *ChangedKeys) fetch(ctx context.Context, hashes store.HashRange) error {
	q := question{hashes: hashes, limit: maxLimit, bytes: min(a.room, maxBytes)}
	p := a.Lister.poll(bucketrpc.MsgChanges, a.bucket, nil, func(bool) []byte { return q.append(appendCopy(nil, a.copy), wantValues|countValues) })
	p.top, p.route = a.top, a.route
	reply, err := p.one(ctx, a.route.Members[a.from], false)
	if err != nil {
		return err
	}
	in := wire.NewReader(reply)
	a.deltas = in.Next(16 * in.ListLen(16, in.Len()))
	a.page = in.Rest()
	if in.Failed() {
		return wire.ErrMalformed
	}
	return nil
}

// add adds to earlier sums what has changed since.
func (a *ChangedKeys) add(to *Digests) {
	for in := wire.NewReader(a.deltas); in.Len() > 0; {
		i := to.slice(in.U64())
		to.Values[i] += in.U64()
	}
}

// Next gives some more keys, in the order of their hashes. Those without an item hold nothing any
// more.
func (a *ChangedKeys) Next(ctx context.Context) (keys []unkai.Listed, done bool, err error) {
	r, err := readAnswer(a.from, a.page)
	var m merged
	for ; err == nil && !r.ended; err = r.next() {
		for len(a.told) > 0 && a.told[0].Last < r.now.hash {
			a.told = a.told[1:]
		}
		if len(a.told) > 0 && a.told[0].First <= r.now.hash {
			continue
		}
		for _, s := range a.same {
			s.now = r.now
		}
		one := unkai.Listed{Key: r.now.key, Hash: r.now.hash}
		if _, sure := a.judge(a.same, &one); !sure {
			m.unsure = append(m.unsure, len(m.keys))
		}
		m.keys = append(m.keys, one)
	}
	if err == nil {
		err = a.ensure(&m)
	}
	last := a.top.Space().LastHash(a.bucket)
	if err != nil || r.covered >= last {
		return m.keys, true, err
	}
	return m.keys, false, a.fetch(ctx, store.HashRange{First: r.covered + 1, Last: last})
}
