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

	"unkai/internal/core/kv"
	"unkai/internal/core/observable"
	"unkai/internal/core/wire"
)

// This file defines the encoding of a part. The same encoding serves for a node's response, for a file in a backup
// directory, and for a stream.
//
// A range is followed by all of its keys, and replaces that range in older files. Releases up to 0.7.0 also wrote
// individually changed keys, and digests that no reader needs any more.

// A part is a sequence of frames (see frames.go) of these kinds. A kind must satisfy isFrameKind. The Writer puts
// all keys into X frames. K, T, C, V and W come only from earlier releases.
const (
	kindHeader     = 'H' // Header as JSON; the first frame
	kindDigests    = 'S' // digests of a bucket's Merkle tree; skipped
	kindRange      = 'R' // first and last hash, 8 bytes each; the following keys are all keys in that range
	kindKeys       = 'K' // keys; see WriteRange for their order
	kindTerms      = 'T' // like K, with index terms before values
	kindChanges    = 'C' // individually changed keys; a key without values was deleted
	kindKeysCAS    = 'V' // like T, with a CAS unique after each key
	kindChangesCAS = 'W' // like C, with a CAS unique after each key
	kindKeysStale  = 'X' // like V, with a byte after each expiration time that is 1 for a stale value
	kindGap        = 'G' // Gap as JSON
	kindProgress   = 'N' // all hashes below this one were sent; only nodes send it
	kindFooter     = 'F' // Footer as JSON; the last frame
	kindError      = 'E' // an error message from the node, instead of the remaining frames

	// Format is the format in which nodes send parts. Backups in formats 1 and 2 store them
	// unchanged.
	Format = 1
	// storedFormat adds IDs, checksums and the list of files. It is only read.
	storedFormat = 3
	// newestFormat is the one that is written. Format 4 added CAS uniques, and this one adds stale values.
	newestFormat = 5

	// maxParts limits the parts of a backup; see PartCount. Readers reject a backup with more, so the limit is
	// part of the format.
	maxParts = 256
	// targetFrameSize is the size at which a frame of keys ends. Corruption loses a whole frame.
	targetFrameSize = 256 << 10
)

// Header identifies a part.
type Header struct {
	Format    int    `json:"format"`
	Cluster   string `json:"cluster"`
	Part      int    `json:"part"`
	Parts     int    `json:"parts"`            // number of parts in the backup
	Prefix    []byte `json:"prefix,omitempty"` // common to all keys
	StartedAt int64  `json:"began"`            // Unix milliseconds

	// The remaining fields exist from format 3.

	// BackupID is the ID in the manifest.
	BackupID uint64 `json:"backup,omitempty"`
	// ID is unique to one file or stream, and seeds the checksums of all frames after the header. A reader
	// that resumes after corruption therefore rejects the frames of another file.
	ID uint64 `json:"id,omitempty"`
	// Name is the file's name in the directory. It is empty in a stream.
	Name string `json:"name,omitempty"`
	// AuthRequired repeats Settings.AuthRequired, which must survive the loss of the manifest.
	AuthRequired bool `json:"auth_required,omitempty"`
	// Settings is set only in a stream's manifest.
	Settings *Settings `json:"settings,omitempty"`
	// Fingerprints is set only in the body of a Request.
	Fingerprints []byte `json:"fingerprints,omitempty"`
}

// identity holds the header fields that all parts of one backup share.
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
	Bytes   int64 `json:"bytes"` // total size of keys and values
	EndedAt int64 `json:"ended"`
	// FramesChecksum is a checksum over the checksums of the frames between header and footer, from
	// format 3. It detects missing, repeated and reordered frames.
	FramesChecksum uint32 `json:"frames,omitempty"`
}

// partRange returns the hashes of a part. The number of parts is a power of two.
func partRange(part, parts int) Range {
	width := math.MaxUint64/uint64(max(1, parts)) + 1
	return Range{uint64(part) * width, uint64(part)*width + width - 1}
}

// Range is an inclusive range of hashes.
type Range struct{ First, Last uint64 }

// Contains reports whether hash is in the range.
func (r Range) Contains(hash uint64) bool { return r.First <= hash && hash <= r.Last }

// Writer writes a part.
type Writer struct {
	w      io.Writer
	frame  []byte // the unfinished frame
	seed   uint32 // of the frames' checksums; see Header.ID
	footer Footer // the totals so far
}

// NewWriter starts a part by writing its header.
func NewWriter(w io.Writer, h *Header) (*Writer, error) {
	out := &Writer{w: w}
	err := out.writeJSONFrame(kindHeader, h)
	out.seed = uint32(h.ID)
	return out, err
}

func (w *Writer) writeJSONFrame(kind byte, v any) error {
	text, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return w.writeFrame(kind, text)
}

// writeFrame ends the unfinished frame of keys, if any, and writes a whole frame after it.
func (w *Writer) writeFrame(kind byte, body []byte) error {
	if err := w.flushFrame(); err != nil {
		return err
	}
	w.startFrame(kind)
	w.frame = append(w.frame, body...)
	return w.flushFrame()
}

func (w *Writer) startFrame(kind byte) { w.frame = append(w.frame[:0], kind, 0, 0, 0, 0) }

func (w *Writer) flushFrame() error {
	if len(w.frame) == 0 {
		return nil
	}
	binary.LittleEndian.PutUint32(w.frame[1:], uint32(len(w.frame)-frameHeader))
	w.frame = wire.AppendU32(w.frame, crc32.Update(w.seed, castagnoli, w.frame))
	if w.seed != 0 {
		w.footer.FramesChecksum = crc32.Update(w.footer.FramesChecksum, castagnoli, w.frame[len(w.frame)-frameTrailer:])
	}
	_, err := w.w.Write(w.frame)
	w.frame = w.frame[:0]
	return err
}

// WriteRange starts a range. The keys that follow must lie within it. Ranges and keys are in hash order, except in
// a file with Gaps and in some files of 0.7.0 and earlier.
func (w *Writer) WriteRange(r Range) error {
	return w.writeFrame(kindRange, wire.AppendU64(wire.AppendU64(nil, r.First), r.Last))
}

// WriteProgress reports that all ranges and keys below a hash were sent. It keeps the connection alive when
// few keys match the prefix, and tells the client where to resume at another node.
func (w *Writer) WriteProgress(next uint64) error {
	return w.writeFrame(kindProgress, wire.AppendU64(nil, next))
}

// WriteGap marks a range as incomplete.
func (w *Writer) WriteGap(g *Gap) error { return w.writeJSONFrame(kindGap, g) }

// WriteKey adds a key.
func (w *Writer) WriteKey(k *kv.Listed) error {
	if len(w.frame) == 0 { // Only a frame of keys can be unfinished
		w.startFrame(kindKeysStale)
	}
	w.frame = wire.AppendKey(wire.AppendU64(w.frame, k.Hash), k.Key)
	w.frame = wire.AppendU64(w.frame, k.Item.CAS)
	w.frame = binary.AppendUvarint(w.frame, uint64(1+len(k.Siblings)))
	w.appendItem(&k.Item)
	for i := range k.Siblings {
		w.appendItem(&k.Siblings[i])
	}
	w.footer.Keys++
	w.footer.Bytes += int64(len(k.Key))
	if len(w.frame) < targetFrameSize {
		return nil
	}
	return w.flushFrame()
}

func (w *Writer) appendItem(it *kv.Item) {
	// Of also detects the empty placeholder that 'mg KEY N30' creates, but the nodes have already left those out.
	v, _ := observable.Of(it)
	w.frame = wire.AppendU64(wire.AppendU32(w.frame, v.Flags), uint64(v.Expiry))
	w.frame = append(w.frame, wire.FlagIf(v.Stale, 1))
	w.frame = append(binary.AppendUvarint(w.frame, uint64(len(v.Raw))), v.Raw...)
	w.footer.Bytes += int64(len(v.Raw))
}

// Close ends a part. The time is in Unix milliseconds.
func (w *Writer) Close(now int64) error {
	if err := w.flushFrame(); err != nil {
		return err
	}
	w.footer.EndedAt = now
	return w.writeJSONFrame(kindFooter, &w.footer)
}

// CloseWithError ends an incomplete part with an error message.
func (w *Writer) CloseWithError(cause error) error {
	return w.writeFrame(kindError, []byte(cause.Error()))
}

// Reader reads a part.
type Reader struct {
	Header Header
	Footer Footer // set once Next has returned io.EOF
	// OnRange and OnProgress, if set, receive the frames between the keys. Next returns their errors, and
	// can then be called again.
	OnRange    func(Range) error
	OnProgress func(next uint64) error
	// OnGap receives the Gaps. If it is nil, a Gap is an error.
	OnGap func(*Gap) error
	// IsChange reports that the last key changed individually, and Deleted that it was deleted.
	IsChange, Deleted bool

	frames   *frameReader
	keyRange Range        // range of the current keys
	keys     *wire.Reader // the rest of the current frame of keys
	keysKind byte         // of that frame
	computed Footer       // computed from the frames read, to compare with Footer
	ended    bool         // the footer was read
	// reusesKey makes Next return the field key, whose bytes are valid only until the next call.
	reusesKey bool
	key       kv.Listed
}

var errNotBackup = errors.New("corrupt, or not an Unkai backup: it does not start with a valid header")

// NewReader reads the header of a part. It returns io.EOF if the input is empty.
func NewReader(r io.Reader) (*Reader, error) {
	f := &frameReader{r: r}
	h, err := f.readHeader()
	if err != nil {
		return nil, err
	}
	return f.newPartReader(h), nil
}

// readHeader consumes a header frame. It leaves any other frame unread.
func (f *frameReader) readHeader() (h Header, err error) {
	kind, body, err := f.peekFrame(maxFrame)
	isOtherFrame := err == nil && kind != kindHeader
	if isOtherFrame || errors.Is(err, errCorrupt) {
		err = errNotBackup
	}
	if err != nil {
		return h, err
	}
	f.consumeFrame(body)
	if json.Unmarshal(body, &h) != nil || h.Format < 1 {
		return h, errNotBackup
	}
	if h.Format > newestFormat {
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

func (f *frameReader) newPartReader(h Header) *Reader {
	f.seed = uint32(h.ID)
	return &Reader{Header: h, frames: f, keys: wire.NewReader(nil)}
}

// Next returns the next key, which the caller may keep. It returns io.EOF after a complete part.
func (r *Reader) Next() (*kv.Listed, error) {
	for r.keys.Len() == 0 {
		kind, body, err := r.frames.peekFrame(maxFrame)
		startsNextPart := err == nil && kind == kindHeader
		if startsNextPart || errors.Is(err, io.EOF) {
			err = errTruncated
		}
		if err != nil {
			return nil, err
		}
		crc := r.frames.consumeFrame(body)
		if r.frames.seed != 0 && kind != kindFooter {
			r.computed.FramesChecksum = crc32.Update(r.computed.FramesChecksum, castagnoli, crc)
		}
		in := wire.NewReader(body)
		switch kind {
		case kindDigests:
			in.Next(in.Len())
		case kindRange:
			r.keyRange = Range{in.U64(), in.U64()}
			if r.OnRange != nil {
				err = r.OnRange(r.keyRange)
			}
		case kindProgress:
			next := in.U64()
			if r.OnProgress != nil {
				err = r.OnProgress(next)
			}
		case kindGap:
			err = r.handleGap(in.Next(in.Len()))
		case kindKeys, kindTerms, kindChanges, kindKeysCAS, kindChangesCAS, kindKeysStale:
			r.keys, r.keysKind = in, kind
			r.IsChange = kind == kindChanges || kind == kindChangesCAS
			continue
		case kindFooter:
			r.ended = true
			err := json.Unmarshal(body, &r.Footer)
			r.computed.EndedAt = r.Footer.EndedAt
			if err != nil || r.Footer != r.computed {
				return nil, errors.New("corrupt: the contents do not match the footer")
			}
			return nil, io.EOF
		case kindError:
			return nil, clusterError(body)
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
	return r.decodeKey()
}

// clusterError is the error with which a node ends a part, usually because it cannot read the next keys.
type clusterError string

func (e clusterError) Error() string { return string(e) }

func (r *Reader) handleGap(body []byte) error {
	var g Gap
	if json.Unmarshal(body, &g) != nil || g.First > g.Last {
		return wire.ErrMalformed
	}
	if r.OnGap == nil {
		return fmt.Errorf("bucket %d is incomplete", g.Bucket)
	}
	return r.OnGap(&g)
}

// skipToValidFrame moves to the part's next valid frame after an error. It returns false if there
// is none.
func (r *Reader) skipToValidFrame() bool {
	if r.ended {
		return false
	}
	r.keys = wire.NewReader(nil)
	r.keyRange = partRange(r.Header.Part, r.Header.Parts) // a range frame may be lost
	kind, found := r.frames.scanToFrame()
	return found && kind != kindHeader
}

func hasCAS(kind byte) bool {
	return kind == kindKeysCAS || kind == kindChangesCAS || kind == kindKeysStale
}

func (r *Reader) decodeKey() (*kv.Listed, error) {
	in := r.keys
	k := &r.key
	if !r.reusesKey {
		k = new(kv.Listed)
	}
	*k = kv.Listed{Hash: in.U64()}
	k.Key = r.retain(in.Key())
	var unique uint64
	if hasCAS(r.keysKind) {
		unique = in.U64()
	}
	n := in.Uvarint()
	for i := uint64(0); i < n && !in.Failed(); i++ {
		it := kv.Item{Flags: in.U32(), Expiry: int64(in.U64())}
		if r.keysKind == kindKeysStale {
			it.Stale = in.U8() == 1
		}
		it.Value = r.retain(in.Next(int(min(in.Uvarint(), maxFrame))))
		r.computed.Bytes += int64(len(it.Value))
		if i == 0 {
			k.Item, k.Size = it, len(it.Value)
		} else {
			k.Siblings = append(k.Siblings, it)
		}
	}
	k.Item.CAS = unique
	r.Deleted = n == 0
	if in.Failed() || len(k.Key) == 0 {
		return nil, wire.ErrMalformed
	}
	// Only an individually changed key may be deleted or lie outside the current range.
	if !r.IsChange && (r.Deleted || !r.keyRange.Contains(k.Hash)) {
		return nil, wire.ErrMalformed
	}
	r.computed.Keys++
	r.computed.Bytes += int64(len(k.Key))
	return k, nil
}

// retain returns bytes of the current frame in a form that the caller of Next may use.
func (r *Reader) retain(b []byte) []byte {
	if r.reusesKey {
		return b
	}
	return append([]byte{}, b...)
}
