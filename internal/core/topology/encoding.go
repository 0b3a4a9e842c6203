package topology

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/wire"
)

// A topology is sent and stored in one of three formats (see docs/decisions/topology.md):
//
//	full    1, digest, head, one replica set per bucket
//	delta   2, base epoch, base digest, result digest, head, number of changed buckets,
//	        and for each the distance from the previous one and its replica set
//	patch   3, then as delta, but with a patch against the base's head
//
// The head is length-prefixed JSON. A replica set is either 0 followed by a literal set, or the 1-based index of an
// earlier literal. A literal holds the topology's epoch minus the set's, and then the set's five length-prefixed lists
// of seats. Digests are 8 bytes and other numbers are varints.
const (
	formatFull  = 1
	formatDelta = 2
	formatPatch = 3
	formatJSON  = '{' // The original format, which is still read
)

// Encode returns the full encoding of a sealed topology. The encoding is deterministic.
func (t *Topology) Encode() []byte {
	w := encoder{t: t, literals: map[uint64]setRef{}, b: make([]byte, 0, len(t.seal.head)+3*len(t.ReplicaSets)+64)}
	w.b = append(w.b, formatFull)
	w.b = wire.AppendU64(w.b, t.Digest())
	w.b = wire.AppendBytes(w.b, t.seal.head)
	for b := range t.ReplicaSets {
		w.writeSet(b)
	}
	return w.b
}

// EncodeDelta encodes the difference between base and t, which must both be sealed. It returns nil
// if base cannot be an earlier version of t.
func (t *Topology) EncodeDelta(base *Topology) []byte {
	isOtherCluster := len(base.ReplicaSets) != len(t.ReplicaSets) || base.ClusterID != t.ClusterID
	if isOtherCluster || base.Epoch >= t.Epoch || base.MaxSeat > t.MaxSeat {
		return nil
	}
	format, head := byte(formatDelta), t.seal.head
	if p := makePatch(base.seal.head, head); len(p) < len(head) && len(head) <= maxPatchedSize(base.seal.head, p) {
		format, head = formatPatch, p
	}
	changed := t.changedBuckets(base.ReplicaSets)
	w := encoder{t: t, literals: map[uint64]setRef{}, b: make([]byte, 0, len(head)+4*len(changed)+64)}
	w.b = append(w.b, format)
	w.writeUvarint(uint64(base.Epoch))
	w.b = wire.AppendU64(w.b, base.Digest())
	w.b = wire.AppendU64(w.b, t.Digest())
	w.b = wire.AppendBytes(w.b, head)
	w.writeUvarint(uint64(len(changed)))
	bucket := 0
	for _, b := range changed {
		w.writeUvarint(uint64(int(b) - bucket))
		bucket = int(b)
		w.writeSet(bucket)
	}
	return w.b
}

type encoder struct {
	t            *Topology
	b            []byte
	literalCount int               // Number of literal sets written
	literals     map[uint64]setRef // By hash of the set
}

// setRef refers to a replica set that was already written as a literal.
type setRef struct {
	number int // 1-based index among the literals
	bucket int // A bucket that has this set
}

func (w *encoder) writeUvarint(n uint64) { w.b = binary.AppendUvarint(w.b, n) }

func (w *encoder) writeSet(b int) {
	s := &w.t.ReplicaSets[b]
	h := s.hash()
	if r, ok := w.literals[h]; ok && w.t.ReplicaSets[r.bucket].equal(s) {
		w.writeUvarint(uint64(r.number))
		return
	}
	w.literalCount++
	w.literals[h] = setRef{w.literalCount, b}
	w.writeUvarint(0)
	w.writeUvarint(uint64(w.t.Epoch - s.Epoch))
	for _, list := range s.seatLists() {
		w.writeSeats(*list)
	}
}

func (w *encoder) writeSeats(list []kv.Seat) {
	w.writeUvarint(uint64(len(list)))
	for _, seat := range list {
		w.writeUvarint(uint64(seat))
	}
}

// Errors of encoded topologies.
var (
	// ErrBaseMismatch reports that a delta was encoded against a different topology.
	ErrBaseMismatch = errors.New("the delta applies to a different topology")

	errCorrupt        = errors.New("topology: corrupt encoding")
	errDigestMismatch = errors.New("topology: checksum mismatch")
)

// Size limits in bytes for the head and for a topology in formatJSON. They bound the memory that decoding
// a corrupt input can use.
const (
	maxHeadSize = 4 << 20
	maxJSONSize = 16 << 20
)

// Decode decodes a full encoding and returns the sealed topology.
func Decode(b []byte) (*Topology, error) {
	if len(b) == 0 {
		return nil, errCorrupt
	}
	switch b[0] {
	case formatJSON:
		t := new(Topology)
		if len(b) > maxJSONSize {
			return nil, errCorrupt
		}
		if err := json.Unmarshal(b, t); err != nil {
			return nil, fmt.Errorf("topology: %w", err)
		}
		return t, t.Seal()
	case formatFull:
	case formatDelta, formatPatch:
		return nil, ErrBaseMismatch
	default:
		return nil, fmt.Errorf("topology: unknown encoding %d, written by a different release", b[0])
	}
	r := decoder{Reader: wire.NewReader(b[1:])}
	digest := r.U64()
	head := r.Bytes()
	t, err := decodeHead(head)
	if err != nil {
		return nil, err
	}
	// Each bucket needs at least one byte, so the input size bounds the allocation.
	if !ring.IsValidBucketCount(t.Buckets) || r.Len() < t.Buckets {
		return nil, errCorrupt
	}
	t.ReplicaSets = make([]ReplicaSet, t.Buckets)
	for b := 0; b < t.Buckets && !r.Failed(); b++ {
		r.readSet(t, b)
	}
	return r.finishAndSeal(t, head, digest, nil /* prev */, nil /* changed */)
}

// DeltaBase returns the epoch and digest of the topology that delta applies to.
func DeltaBase(delta []byte) (epoch kv.Epoch, digest uint64, err error) {
	_, _, epoch, digest, err = readDeltaHeader(delta)
	return epoch, digest, err
}

func readDeltaHeader(delta []byte) (r decoder, format byte, epoch kv.Epoch, digest uint64, err error) {
	r.Reader = wire.NewReader(delta)
	format = r.U8()
	epoch = kv.Epoch(r.readUvarint(math.MaxUint32))
	digest = r.U64()
	isDelta := format == formatDelta || format == formatPatch
	if r.Failed() || !isDelta {
		return r, 0, 0, 0, errCorrupt
	}
	return r, format, epoch, digest, nil
}

// ApplyDelta applies delta to the sealed topology t and returns the sealed result. It returns
// ErrBaseMismatch if t is not the delta's base.
func (t *Topology) ApplyDelta(delta []byte) (*Topology, error) {
	r, format, epoch, baseDigest, err := readDeltaHeader(delta)
	if err != nil {
		return nil, err
	}
	if epoch != t.Epoch || baseDigest != t.Digest() {
		return nil, ErrBaseMismatch
	}
	digest := r.U64()
	head := r.Bytes()
	if format == formatPatch {
		var ok bool
		head, ok = applyPatch(t.seal.head, head)
		if !ok {
			return nil, errCorrupt
		}
	}
	next, err := decodeHead(head)
	if err != nil {
		return nil, err
	}
	count := r.readUvarint(uint64(r.Len()) / 2) // Each changed bucket needs at least two bytes.
	if next.Epoch <= t.Epoch || next.ClusterID != t.ClusterID || next.Buckets != t.Buckets || next.MaxSeat < t.MaxSeat {
		return nil, errCorrupt
	}
	next.ReplicaSets = slices.Clone(t.ReplicaSets)
	changed := make([]kv.Bucket, 0, min(count, uint64(len(t.ReplicaSets))))
	bucket := uint64(0)
	for i := range count {
		gap := r.readUvarint(uint64(len(t.ReplicaSets)))
		bucket += gap
		isDuplicate := i > 0 && gap == 0
		if r.Failed() || bucket >= uint64(len(t.ReplicaSets)) || isDuplicate {
			return nil, errCorrupt
		}
		r.readSet(next, int(bucket))
		changed = append(changed, kv.Bucket(bucket))
	}
	return r.finishAndSeal(next, head, digest, t.seal, changed)
}

type decoder struct {
	*wire.Reader
	literals []kv.Bucket // The bucket of each literal set read so far
}

func (r *decoder) readUvarint(limit uint64) uint64 {
	n := r.Uvarint()
	if n > limit {
		r.Fail()
		return 0
	}
	return n
}

// decodeHead decodes a topology without its replica sets. The field Sets shadows ReplicaSets, so that a head cannot
// supply any.
func decodeHead(head []byte) (*Topology, error) {
	if len(head) == 0 || len(head) > maxHeadSize {
		return nil, errCorrupt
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

func (r *decoder) readSet(t *Topology, b int) {
	s := &t.ReplicaSets[b]
	if n := r.readUvarint(uint64(len(r.literals))); n > 0 {
		*s = t.ReplicaSets[r.literals[n-1]]
		return
	}
	*s = ReplicaSet{Epoch: t.Epoch - kv.Epoch(r.readUvarint(uint64(t.Epoch)))}
	for _, list := range s.seatLists() {
		*list = r.readSeats()
	}
	r.literals = append(r.literals, kv.Bucket(b))
}

func (r *decoder) readSeats() []kv.Seat {
	n := r.readUvarint(uint64(r.Len())) // Each seat needs at least one byte.
	if n == 0 {
		return nil
	}
	out := make([]kv.Seat, n)
	for i := range out {
		out[i] = kv.Seat(r.readUvarint(math.MaxUint16))
	}
	return out
}

// finishAndSeal checks that all input was consumed, seals t and verifies its digest.
func (r *decoder) finishAndSeal(
	t *Topology, head []byte, digest uint64, prev *sealState, changed []kv.Bucket,
) (*Topology, error) {
	if r.Finish() != nil {
		return nil, errCorrupt
	}
	if err := t.sealFrom(slices.Clone(head), prev, changed); err != nil {
		return nil, err
	}
	if t.Digest() != digest {
		return nil, errDigestMismatch
	}
	return t, nil
}

// encodeHead encodes everything except the replica sets. It uses JSON because the head is small and
// may gain fields. The order of the keys is part of the format, because the digest depends on it.
func (t *Topology) encodeHead() ([]byte, error) {
	return json.Marshal(struct {
		Epoch     kv.Epoch    `json:"epoch"`
		ClusterID uint64      `json:"cluster"`
		Buckets   int         `json:"buckets"`
		N         int         `json:"n"`
		R         int         `json:"r"`
		W         int         `json:"w"`
		Nodes     []Node      `json:"nodes"`
		Managers  []kv.NodeID `json:"managers"`
		MaxSeat   kv.Seat     `json:"seats"`
		FlushTable
		Removed []kv.NodeID `json:"removed,omitempty"`
		JobTable
		Features
		NamespaceTable // The fields above shadow its N, R and W
		UserTable
		IndexTable
		Recovery Recovery  `json:"recovery,omitzero"`
		DataLoss DataLoss  `json:"data_loss,omitzero"`
		HomeNode kv.NodeID `json:"home_node,omitempty"`
	}{
		t.Epoch, t.ClusterID, t.Buckets, t.N, t.R, t.W, t.Nodes, t.Managers, t.MaxSeat, t.FlushTable, t.Removed,
		t.JobTable, t.Features, t.NamespaceTable, t.UserTable, t.IndexTable, t.Recovery, t.DataLoss, t.HomeNode,
	})
}
