package topology

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"unkai"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
)

// A topology is sent and kept in one of two forms (docs/decisions/topology.md):
//
//	whole   1, sum of it, head, a set for each bucket
//	delta   2, epoch and sum of its base, sum of the result, head, number of buckets
//	        that differ, and of each how far it is from the one before, and its set
//	patch   3, and as delta, but with a patch of its base's head
//
// The head is everything but the sets, as JSON, after its length. A set is a number: 0,
// after which the set itself follows, or which of those that have followed it is. Sums are
// 8 bytes, other numbers as varints.
const (
	formWhole = 1
	formDelta = 2
	formPatch = 3
	formText  = '{' // JSON; what was written before there were others
)

// Encode is the whole of a sealed topology. It is the same for the same topology.
func (t *Topology) Encode() []byte {
	w := writer{t: t, b: make([]byte, 0, len(t.seal.head)+3*len(t.ReplicaSets)+64)}
	w.b = append(w.b, formWhole)
	w.b = wire.AppendU64(w.b, t.Digest())
	w.b = wire.AppendBytes(w.b, t.seal.head)
	for b := range t.ReplicaSets {
		w.set(b)
	}
	return w.b
}

// EncodeDelta is what makes a sealed topology of an earlier one, nil if that is of another kind.
func (t *Topology) EncodeDelta(base *Topology) []byte {
	if len(base.ReplicaSets) != len(t.ReplicaSets) || base.ClusterID != t.ClusterID || base.Epoch >= t.Epoch || base.MaxSeat > t.MaxSeat {
		return nil
	}
	form, head := byte(formDelta), t.seal.head
	if base.FeatureLevel() >= patchLevel {
		if p := patch(base.seal.head, head); len(p) < len(head) && len(head) <= mostPatched(base.seal.head, p) {
			form, head = formPatch, p
		}
	}
	changed := t.differ(base.ReplicaSets)
	w := writer{t: t, b: make([]byte, 0, len(head)+4*len(changed)+64)}
	w.b = append(w.b, form)
	w.number(uint64(base.Epoch))
	w.b = wire.AppendU64(w.b, base.Digest())
	w.b = wire.AppendU64(w.b, t.Digest())
	w.b = wire.AppendBytes(w.b, head)
	w.number(uint64(len(changed)))
	at := 0
	for _, b := range changed {
		w.number(uint64(int(b) - at))
		at = int(b)
		w.set(at)
	}
	return w.b
}

type writer struct {
	t    *Topology
	b    []byte
	sets int            // that have followed
	at   map[uint64]ref // by hash
}

// ref is a set that has followed.
type ref struct {
	number int // from 1
	bucket int // of which it is
}

func (w *writer) number(n uint64) { w.b = binary.AppendUvarint(w.b, n) }

func (w *writer) set(b int) {
	s := &w.t.ReplicaSets[b]
	h := s.hash()
	if r, ok := w.at[h]; ok && w.t.ReplicaSets[r.bucket].equal(s) {
		w.number(uint64(r.number))
		return
	}
	if w.at == nil {
		w.at = map[uint64]ref{}
	}
	w.sets++
	w.at[h] = ref{w.sets, b}
	w.number(0)
	w.number(uint64(w.t.Epoch - s.Epoch))
	for _, list := range s.lists() {
		w.seats(*list)
	}
}

func (w *writer) seats(list []unkai.Seat) {
	w.number(uint64(len(list)))
	for _, seat := range list {
		w.number(uint64(seat))
	}
}

// Errors of encoded topologies.
var (
	// ErrBaseMismatch says that a delta is not of this topology.
	ErrBaseMismatch = errors.New("the delta applies to a different topology")

	errSpoiled = errors.New("topology: corrupt encoding")
	errSum     = errors.New("topology: checksum mismatch")
)

// How long everything but the sets may be, and a whole topology as text.
const (
	maxHead = 4 << 20
	maxText = 16 << 20
)

// Decode is the topology, sealed, of which b is the whole.
func Decode(b []byte) (*Topology, error) {
	if len(b) == 0 {
		return nil, errSpoiled
	}
	switch b[0] {
	case formText:
		t := new(Topology)
		if len(b) > maxText {
			return nil, errSpoiled
		}
		if err := json.Unmarshal(b, t); err != nil {
			return nil, fmt.Errorf("topology: %w", err)
		}
		return t, t.Seal()
	case formWhole:
	case formDelta, formPatch:
		return nil, ErrBaseMismatch
	default:
		return nil, fmt.Errorf("topology: unknown encoding %d, written by a different release", b[0])
	}
	r := reader{Reader: wire.NewReader(b[1:])}
	sum := r.U64()
	head := r.Bytes()
	t, err := decodeHead(head)
	if err != nil {
		return nil, err
	}
	// Each bucket takes a byte at least: what is allocated is bounded by what came.
	if !ring.IsValidBucketCount(t.Buckets) || r.Len() < t.Buckets {
		return nil, errSpoiled
	}
	t.ReplicaSets = make([]ReplicaSet, t.Buckets)
	for b := 0; b < t.Buckets && !r.Failed(); b++ {
		r.set(t, b)
	}
	return r.end(t, head, sum, nil, nil)
}

// DeltaBase is the epoch and sum of the topology that a delta is the difference from.
func DeltaBase(delta []byte) (epoch unkai.Epoch, sum uint64, err error) {
	_, _, epoch, sum, err = base(delta)
	return epoch, sum, err
}

func base(delta []byte) (r reader, form byte, epoch unkai.Epoch, sum uint64, err error) {
	r.Reader = wire.NewReader(delta)
	form = r.U8()
	epoch, sum = unkai.Epoch(r.number(math.MaxUint32)), r.U64()
	if r.Failed() || form != formDelta && form != formPatch {
		return r, 0, 0, 0, errSpoiled
	}
	return r, form, epoch, sum, nil
}

// ApplyDelta is the sealed topology that a delta makes of a sealed one. An error that is
// ErrBaseMismatch says that it was made of another.
func (t *Topology) ApplyDelta(delta []byte) (*Topology, error) {
	r, form, epoch, from, err := base(delta)
	if err != nil {
		return nil, err
	}
	if epoch != t.Epoch || from != t.Digest() {
		return nil, ErrBaseMismatch
	}
	sum := r.U64()
	head := r.Bytes()
	if form == formPatch {
		var ok bool
		if head, ok = patched(t.seal.head, head); !ok {
			return nil, errSpoiled
		}
	}
	next, err := decodeHead(head)
	if err != nil {
		return nil, err
	}
	count := r.number(uint64(r.Len()) / 2) // each takes two bytes at least
	if next.Epoch <= t.Epoch || next.ClusterID != t.ClusterID || next.Buckets != t.Buckets || next.MaxSeat < t.MaxSeat {
		return nil, errSpoiled
	}
	next.ReplicaSets = slices.Clone(t.ReplicaSets)
	changed := make([]unkai.Bucket, 0, min(count, uint64(len(t.ReplicaSets))))
	at := uint64(0)
	for i := range count {
		gap := r.number(uint64(len(t.ReplicaSets)))
		at += gap
		if r.Failed() || at >= uint64(len(t.ReplicaSets)) || i > 0 && gap == 0 {
			return nil, errSpoiled
		}
		r.set(next, int(at))
		changed = append(changed, unkai.Bucket(at))
	}
	return r.end(next, head, sum, t.seal, changed)
}

// reader takes an encoding apart.
type reader struct {
	*wire.Reader
	came []unkai.Bucket // of the sets that have followed
}

// number is one that is not larger than most.
func (r *reader) number(most uint64) uint64 {
	n := r.Uvarint()
	if n > most {
		r.Fail()
		return 0
	}
	return n
}

// decodeHead is a topology without its sets.
func decodeHead(head []byte) (*Topology, error) {
	if len(head) == 0 || len(head) > maxHead {
		return nil, errSpoiled
	}
	t := new(Topology)
	type plain Topology
	if err := json.Unmarshal(head, &struct {
		*plain
		Sets *struct{} `json:"sets,omitempty"`
	}{plain: (*plain)(t)}); err != nil {
		return nil, fmt.Errorf("topology: %w", err)
	}
	t.ReplicaSets = nil
	return t, nil
}

// set reads a bucket's.
func (r *reader) set(t *Topology, b int) {
	s := &t.ReplicaSets[b]
	if n := r.number(uint64(len(r.came))); n > 0 {
		*s = t.ReplicaSets[r.came[n-1]]
		return
	}
	*s = ReplicaSet{Epoch: t.Epoch - unkai.Epoch(r.number(uint64(t.Epoch)))}
	for _, list := range s.lists() {
		*list = r.seats()
	}
	r.came = append(r.came, unkai.Bucket(b))
}

func (r *reader) seats() []unkai.Seat {
	n := r.number(uint64(r.Len())) // each takes a byte at least
	if n == 0 {
		return nil
	}
	out := make([]unkai.Seat, n)
	for i := range out {
		out[i] = unkai.Seat(r.number(math.MaxUint16))
	}
	return out
}

// end is what was read, sealed, if nothing is left over and the sum fits.
func (r *reader) end(t *Topology, head []byte, sum uint64, was *seal, changed []unkai.Bucket) (*Topology, error) {
	if r.Finish() != nil {
		return nil, errSpoiled
	}
	if err := t.sealAs(slices.Clone(head), was, changed); err != nil {
		return nil, err
	}
	if t.Digest() != sum {
		return nil, errSum
	}
	return t, nil
}

// encodeHead is all but the sets, as text: it is short, and may come to say more.
func (t *Topology) encodeHead() ([]byte, error) {
	type plain Topology
	return json.Marshal(struct {
		*plain
		Sets *struct{} `json:"sets,omitempty"` // in the place of the others
	}{plain: (*plain)(t)})
}
