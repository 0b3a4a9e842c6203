// Package backup stores a cluster's keys and settings in a directory or a stream. It updates a
// directory incrementally, and checks every file against the backup's manifest.
package backup

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"math"
	"math/rand/v2"
	"slices"

	"unkai"
	"unkai/internal/core/terms"
	"unkai/internal/core/wire"
)

// A part is a sequence of frames (see frames.go) of these kinds.
const (
	kindHead   = 'H' // Head as JSON; first
	kindSums   = 'S' // Sums of a bucket
	kindRange  = 'R' // first and last hash, 8 bytes each; the following keys are all keys in that range
	kindKeys   = 'K' // keys in hash order
	kindTerms  = 'T' // like K, with index terms before values; releases without terms reject it
	kindApart  = 'C' // individually changed keys; a key without values was deleted
	kindSoFar  = 'N' // progress: all hashes below this one were sent. Only nodes send it
	kindFoot   = 'F' // Foot as JSON; last
	kindFailed = 'E' // an error message from the node, instead of the remaining frames

	// Format is the format in which nodes send parts. Backups in formats 1 and 2 store them unchanged.
	Format = 1
	// storedFormat is the format of the directories and streams that this release writes.
	storedFormat = 3

	maxParts  = 256
	fullFrame = 256 << 10
)

// Header identifies a part.
type Header struct {
	Format    int    `json:"format"`
	Cluster   string `json:"cluster"`
	Part      int    `json:"part"`
	Parts     int    `json:"parts"`            // in the whole backup
	Prefix    []byte `json:"prefix,omitempty"` // of all keys
	StartedAt int64  `json:"began"`            // Unix milliseconds

	// The remaining fields exist from format 3.

	// BackupID is the ID in the manifest.
	BackupID uint64 `json:"backup,omitempty"`
	// ID is unique to one file or stream, and seeds the checksums of all frames after the head.
	ID uint64 `json:"id,omitempty"`
	// Name is the file's name in the directory. It is empty in a stream.
	Name string `json:"name,omitempty"`
	// AuthRequired repeats Settings.AuthRequired, which must survive the loss of the manifest.
	AuthRequired bool `json:"auth_required,omitempty"`
	// Settings is set only in a stream's manifest.
	Settings *Settings `json:"settings,omitempty"`
}

// identity is what all parts of one backup have in common.
type identity struct {
	cluster, prefix string
	parts           int
	backup          uint64
}

func (h *Header) identity() identity {
	return identity{h.Cluster, string(h.Prefix), h.Parts, h.BackupID}
}

// newID returns a random ID whose checksum seed is not 0, which is the seed of formats 1 and 2.
func newID() uint64 { return rand.Uint64() | 1 }

// Footer ends a part.
type Footer struct {
	Keys    int64 `json:"keys"`
	Bytes   int64 `json:"bytes"` // of keys and values
	EndedAt int64 `json:"ended"`
	// FramesChecksum is a checksum over the checksums of the frames between head and foot, from format 3.
	// It detects missing, repeated and reordered frames.
	FramesChecksum uint32 `json:"frames,omitempty"`
}

// partRange returns the hashes of a part. The number of parts is a power of two.
func partRange(part, parts int) Range {
	width := math.MaxUint64/uint64(max(1, parts)) + 1
	return Range{uint64(part) * width, uint64(part)*width + width - 1}
}

// Range is a range of hashes, both included.
type Range struct{ First, Last uint64 }

// Digests are digests of a bucket's hash ranges when it was read. A range whose digest is the same
// later has not changed.
type Digests struct {
	Range
	FenceEpoch uint32
	Values     []uint64
}

// Writer writes a part.
type Writer struct {
	w     io.Writer
	frame []byte // the unfinished frame
	seed  uint32
	foot  Footer
}

// NewWriter begins a part.
func NewWriter(w io.Writer, h *Header) (*Writer, error) {
	out := &Writer{w: w}
	err := out.json(kindHead, h)
	out.seed = uint32(h.ID)
	return out, err
}

func (w *Writer) json(kind byte, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	w.begin(kind)
	w.frame = append(w.frame, text...)
	return w.end()
}

func (w *Writer) begin(kind byte) { w.frame = append(w.frame[:0], kind, 0, 0, 0, 0) }

func (w *Writer) end() error {
	if len(w.frame) == 0 {
		return nil
	}
	binary.LittleEndian.PutUint32(w.frame[1:], uint32(len(w.frame)-5))
	w.frame = wire.AppendU32(w.frame, crc32.Update(w.seed, castagnoli, w.frame))
	if w.seed != 0 {
		w.foot.FramesChecksum = crc32.Update(w.foot.FramesChecksum, castagnoli, w.frame[len(w.frame)-frameTrailer:])
	}
	_, err := w.w.Write(w.frame)
	w.frame = w.frame[:0]
	return err
}

// WriteDigests adds those of a bucket. They come before all keys.
func (w *Writer) WriteDigests(s *Digests) error {
	if err := w.end(); err != nil { // a retry at another node sends sums after keys
		return err
	}
	w.begin(kindSums)
	frame := wire.AppendU32(wire.AppendU64(wire.AppendU64(slices.Grow(w.frame, 8*len(s.Values)+24), s.First), s.Last), s.FenceEpoch)
	for _, n := range s.Values {
		frame = wire.AppendU64(frame, n)
	}
	w.frame = frame
	return w.end()
}

// WriteRange begins a range. Ranges and keys are in the order of the hashes.
func (w *Writer) WriteRange(r Range) error {
	if err := w.end(); err != nil {
		return err
	}
	w.begin(kindRange)
	w.frame = wire.AppendU64(wire.AppendU64(w.frame, r.First), r.Last)
	return w.end()
}

// WriteProgress reports that all ranges and keys below a hash were sent. It keeps the connection alive when
// few keys match the prefix, and tells the client where to resume at another node.
func (w *Writer) WriteProgress(next uint64) error {
	if err := w.end(); err != nil {
		return err
	}
	w.begin(kindSoFar)
	w.frame = wire.AppendU64(w.frame, next)
	return w.end()
}

// WriteKey adds a key.
func (w *Writer) WriteKey(k *unkai.Listed) error {
	if len(w.frame) == 0 {
		w.begin(kindKeys)
	}
	return w.key(k, 1+len(k.Siblings))
}

// WriteChange adds an individually changed or deleted key. Such keys come before all ranges.
func (w *Writer) WriteChange(k *unkai.Listed, gone bool) error {
	if len(w.frame) == 0 {
		w.begin(kindApart)
	}
	if gone {
		return w.key(k, 0)
	}
	return w.key(k, 1+len(k.Siblings))
}

func (w *Writer) key(k *unkai.Listed, values int) error {
	w.frame = wire.AppendKey(wire.AppendU64(w.frame, k.Hash), k.Key)
	w.frame = binary.AppendUvarint(w.frame, uint64(values))
	if values > 0 {
		w.item(&k.Item)
		for i := range k.Siblings {
			w.item(&k.Siblings[i])
		}
	}
	w.foot.Keys++
	w.foot.Bytes += int64(len(k.Key))
	if len(w.frame) < fullFrame {
		return nil
	}
	return w.end()
}

func (w *Writer) item(it *unkai.Item) {
	if w.frame[0] == kindKeys && terms.HasMagicPrefix(it.Value) {
		w.frame[0] = kindTerms
	}
	w.frame = wire.AppendU64(wire.AppendU32(w.frame, it.Flags), uint64(it.Expiry))
	w.frame = append(binary.AppendUvarint(w.frame, uint64(len(it.Value))), it.Value...)
	w.foot.Bytes += int64(len(it.Value))
}

// Close ends a part. The time is in Unix milliseconds.
func (w *Writer) Close(now int64) error {
	if err := w.end(); err != nil {
		return err
	}
	w.foot.EndedAt = now
	return w.json(kindFoot, &w.foot)
}

// CloseWithError ends an incomplete part with an error message.
func (w *Writer) CloseWithError(why error) error {
	if err := w.end(); err != nil {
		return err
	}
	w.begin(kindFailed)
	w.frame = append(w.frame, why.Error()...)
	return w.end()
}

// Reader reads a part.
type Reader struct {
	Header Header
	Footer Footer // set once Next has returned io.EOF
	// OnDigests, Ranged and SoFar, if set, receive the frames between the keys.
	OnDigests  func(*Digests) error
	OnRange    func(Range) error
	OnProgress func(next uint64)
	// IsChange reports that the last key changed individually, and Gone that it was deleted.
	IsChange, Deleted bool

	frames *frames
	at     Range // of the current keys
	keys   *wire.Reader
	foot   Footer // as counted
	ended  bool   // the foot was read
}

var errNotBackup = errors.New("corrupt, or not an Unkai backup: it does not start with a valid header")

// NewReader reads the head of a part. It returns io.EOF if the input is empty.
func NewReader(r io.Reader) (*Reader, error) {
	f := &frames{r: r}
	h, err := f.readHead()
	if err != nil {
		return nil, err
	}
	return f.reader(h), nil
}

// readHead consumes a head frame. It leaves any other frame unread.
func (f *frames) readHead() (h Header, err error) {
	kind, body, err := f.peek(maxFrame)
	if errors.Is(err, errCorrupt) || err == nil && kind != kindHead {
		err = errNotBackup
	}
	if err != nil {
		return h, err
	}
	f.skip(body)
	if json.Unmarshal(body, &h) != nil || h.Format < 1 {
		return h, errNotBackup
	}
	if h.Format > storedFormat {
		return h, newerFormatError(h.Format)
	}
	if h.Parts > maxParts {
		return h, errNotBackup
	}
	return h, nil
}

// newerFormatError is a format number that this release does not know.
type newerFormatError int

func (e newerFormatError) Error() string {
	return fmt.Sprintf("backup format %d needs a newer release of Unkai", int(e))
}

// reader returns a Reader for the frames that follow a head.
func (f *frames) reader(h Header) *Reader {
	f.seed = uint32(h.ID)
	return &Reader{Header: h, frames: f, keys: wire.NewReader(nil)}
}

// Next returns the next key, which the caller may keep. It returns io.EOF after a complete part.
func (p *Reader) Next() (*unkai.Listed, error) {
	for p.keys.Len() == 0 {
		kind, body, err := p.frames.peek(maxFrame)
		if errors.Is(err, io.EOF) || err == nil && kind == kindHead {
			err = errTruncated
		}
		if err != nil {
			return nil, err
		}
		if sum := p.frames.skip(body); p.frames.seed != 0 && kind != kindFoot {
			p.foot.FramesChecksum = crc32.Update(p.foot.FramesChecksum, castagnoli, sum)
		}
		in := wire.NewReader(body)
		switch kind {
		case kindSums:
			s := Digests{Range: Range{in.U64(), in.U64()}, FenceEpoch: in.U32()}
			of := in.Next(in.Len() &^ 7)
			s.Values = make([]uint64, len(of)/8)
			for i := range s.Values {
				s.Values[i] = binary.LittleEndian.Uint64(of[8*i:])
			}
			if p.OnDigests != nil {
				err = p.OnDigests(&s)
			}
		case kindRange:
			p.at = Range{in.U64(), in.U64()}
			if p.OnRange != nil {
				err = p.OnRange(p.at)
			}
		case kindSoFar:
			next := in.U64()
			if p.OnProgress != nil {
				p.OnProgress(next)
			}
		case kindKeys, kindTerms, kindApart:
			p.keys, p.IsChange = in, kind == kindApart
			continue
		case kindFoot:
			p.ended = true
			err := json.Unmarshal(body, &p.Footer)
			if p.foot.EndedAt = p.Footer.EndedAt; err != nil || p.Footer != p.foot {
				return nil, errors.New("corrupt: the contents do not match the footer")
			}
			return nil, io.EOF
		case kindFailed:
			return nil, errors.New(string(body))
		default:
			return nil, fmt.Errorf("unknown frame kind %q", kind)
		}
		if err == nil {
			err = in.Finish()
		}
		if err != nil {
			return nil, err
		}
	}
	return p.key()
}

// resync moves to the part's next valid frame after an error. It returns false if there is none.
func (p *Reader) resync() bool {
	if p.ended {
		return false
	}
	p.keys, p.at = wire.NewReader(nil), partRange(p.Header.Part, p.Header.Parts) // a range frame may be lost
	kind, found := p.frames.scan()
	return found && kind != kindHead
}

func (p *Reader) key() (*unkai.Listed, error) {
	in := p.keys
	k := &unkai.Listed{Hash: in.U64()}
	k.Key = append([]byte(nil), in.Key()...)
	n := in.Uvarint()
	for i := uint64(0); i < n && !in.Failed(); i++ {
		it := unkai.Item{Flags: in.U32(), Expiry: int64(in.U64())}
		it.Value = append([]byte{}, in.Next(int(min(in.Uvarint(), maxFrame)))...)
		p.foot.Bytes += int64(len(it.Value))
		if i == 0 {
			k.Item, k.Size = it, len(it.Value)
		} else {
			k.Siblings = append(k.Siblings, it)
		}
	}
	p.Deleted = n == 0
	if in.Failed() || len(k.Key) == 0 || !p.IsChange && (p.Deleted || k.Hash < p.at.First || k.Hash > p.at.Last) {
		return nil, wire.ErrMalformed
	}
	p.foot.Keys++
	p.foot.Bytes += int64(len(k.Key))
	return k, nil
}
