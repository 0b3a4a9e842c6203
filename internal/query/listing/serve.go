package listing

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"time"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/datapath/replica"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/store"
)

const (
	// maxScans is how many questions are answered at once; the others are refused, and asked
	// again.
	maxScans = 48
	// maxScanned is about how many bytes are read for an answer. Of few keys that match there
	// may be many others between them.
	maxScanned = 8 << 20
	// maxYield is how long an answer waits for clients; then others have to. What is little waits
	// as long as it takes at leastRate, bytes a second, and minYield for those before it in the queue.
	maxYield  = time.Second
	minYield  = 250 * time.Millisecond
	leastRate = 1 << 20
)

var (
	errScans  = errors.New("this node is serving too many key scans; try again")
	errClosed = errors.New("this node is stopping")
)

// Close refuses what is asked from now on, and waits until nothing reads the store any more: who
// lists keys at this node may not have gone yet.
func (l *Lister) Close() {
	l.closed.Store(true)
	for l.serving.Load() > 0 {
		time.Sleep(time.Millisecond)
	}
}

// Handle answers another node's question. It waits for this node's disk, and as long as it
// takes not to slow clients down.
func (l *Lister) Handle(k bucketrpc.Kind, in *wire.Reader) ([]byte, error) {
	defer l.serving.Add(-1)
	l.serving.Add(1)
	if l.closed.Load() {
		return nil, errClosed
	}
	if k == bucketrpc.MsgQuery {
		return l.serveFind(in)
	}
	b, e := bucketrpc.ReadBucketRef(in)
	if in.Failed() || int(b) >= l.Topology().Buckets {
		return nil, wire.ErrMalformed
	}
	answer := l.serveKeys
	switch k {
	case bucketrpc.MsgListKeys:
	case bucketrpc.MsgKeyDigests:
		answer = l.serveSums
	case bucketrpc.MsgChanges:
		answer = l.serveChanges
	default:
		return nil, wire.ErrMalformed
	}
	if !l.holds(b, e) {
		return []byte{byte(bucketrpc.StatusFenced)}, nil
	}
	out, err := answer(b, in)
	if err == nil && !l.holds(b, e) { // it may have been dropped meanwhile
		return []byte{byte(bucketrpc.StatusFenced)}, nil
	}
	return out, err
}

func (l *Lister) serveKeys(b unkai.Bucket, in *wire.Reader) ([]byte, error) {
	q, wanted, err := readQuestion(in)
	if err != nil {
		return nil, err
	}
	ranges := q.only
	if len(ranges) == 0 {
		ranges = []store.HashRange{q.hashes}
	}
	s := scan{question: q, wanted: wanted}
	err = l.scan(&s, func() error { return l.Replica.ScanRanges(b, ranges, s.add) })
	if errors.Is(err, store.ErrCorrupt) { // whatever that was, others have to tell
		return []byte{byte(bucketrpc.StatusUnknown)}, nil
	}
	return s.answer([]byte{byte(bucketrpc.StatusOK)}), err
}

// scan has records added to an answer, with regard for clients.
func (l *Lister) scan(s *scan, read func() error) error {
	defer l.scanning.Add(-1)
	if l.scanning.Add(1) > maxScans {
		return errScans
	}
	s.top, s.covered = l.Topology(), s.hashes.Last
	err := read()
	ctx, cancel := context.WithTimeout(context.Background(), min(maxYield, minYield+time.Duration(s.read)*time.Second/leastRate))
	defer cancel()
	_ = l.WaitForThrottle(ctx, s.read) // who comes next waits the longer
	if err == nil {
		err = l.Replica.Sync() // what others are told of must not be lost
	}
	return err
}

// holds reports whether this node accepts for a bucket in that epoch.
func (l *Lister) holds(b unkai.Bucket, e unkai.Epoch) bool {
	route := l.Topology().Route(b)
	return route.Epoch == e && slices.Contains(route.Members, l.Self)
}

// scan gathers an answer.
type scan struct {
	question
	top     *topology.Topology
	wanted  byte
	out     []byte // records
	n       int
	size    int // of the records, as they count
	read    int // bytes
	covered uint64
	last    uint64 // hash of the record before
}

// add adds what there is of a key. It ends where the answer is full: before the next hash.
func (s *scan) add(e *store.Entry, damaged bool) bool {
	if e.Hash != s.last && (s.n >= s.limit || s.size >= s.bytes || s.read >= maxScanned) && s.read > 0 {
		s.covered = e.Hash - 1
		return false
	}
	s.last = e.Hash
	s.read += len(e.Key) + e.Record.Len() + store.MaxRecordOverhead
	if !matches(e.Key, s.prefixes) {
		return true
	}
	r := record{hash: e.Hash, sum: replica.RecordVersion(&e.Record), epoch: e.Record.Epoch, key: e.Key}
	switch {
	case damaged:
		r.marks = markDamaged
	case len(e.Record.CausalMeta) > 0:
		r.marks = markAlways
		known, err := replica.DecodeCausal(&e.Record)
		if err != nil {
			r.marks |= markDamaged
			break
		}
		for _, it := range known.Siblings(nil, s.top.FlushEpoch) {
			r.items = append(r.items, item{Item: it, size: len(it.Value)})
		}
	case e.Record.Tombstone:
		r.marks = markTombstone
	default:
		r.items = []item{{Item: e.Record.Item, size: len(e.Record.Item.Value)}}
	}
	for i := range r.items {
		if it := &r.items[i]; s.wanted&wantValues == 0 { // else it says how much follows
			_, value := terms.SplitRawValue(it.Value)
			it.size = len(value)
		}
	}
	s.out = appendRecord(s.out, &r, s.wanted&wantValues != 0)
	s.n++
	s.size += len(e.Key) + perKey
	if s.wanted&countValues != 0 {
		s.size += e.Record.Len()
	}
	return true
}

func (s *scan) answer(out []byte) []byte {
	out = wire.AppendU64(out, s.covered)
	return append(wire.AppendU32(out, uint32(s.n)), s.out...)
}

func matches(key []byte, prefixes [][]byte) bool {
	return len(prefixes) == 0 || slices.ContainsFunc(prefixes, func(p []byte) bool { return bytes.HasPrefix(key, p) })
}
