package backup

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"unkai/internal/core/kv"
)

// A stream is a whole backup in one file or pipe: a manifest, and then all parts in order. The manifest identifies
// the backup and holds the cluster's settings.
//
// After corruption, the reader records a problem and continues at the next valid frame.
//
// Header.ID is unique to a stream and seeds its checksums, so the reader can recognize the frames after a corrupt
// header. The ID is 0 in formats 1 and 2.

// manifestPart is the part number of a stream's manifest: a lone header that precedes the parts.
const manifestPart = -1

// WriteStream writes a full backup: the manifest, then each part.
func (s *Source) WriteStream(ctx context.Context, w io.Writer, prefix []byte, settings *Settings) error {
	id := newID()
	h := Header{
		Format:       newestFormat,
		Cluster:      s.Cluster,
		Part:         manifestPart,
		Parts:        s.Parts,
		Prefix:       prefix,
		StartedAt:    time.Now().UnixMilli(),
		BackupID:     id,
		ID:           id,
		AuthRequired: settings.authRequired(),
		Settings:     settings,
	}
	if _, err := NewWriter(w, &h); err != nil {
		return err
	}
	return s.WriteParts(ctx, w, func(ctx context.Context, part int, w io.Writer) error {
		h := h
		h.Part = part
		h.StartedAt = time.Now().UnixMilli()
		h.Settings = nil
		out, err := NewWriter(w, &h)
		if err != nil {
			return err
		}
		if err := out.WriteRange(partRange(part, s.Parts)); err != nil {
			return err
		}
		if err := s.FetchPart(ctx, Request{Part: part, Prefix: prefix}, streamSink{out, s}); err != nil {
			return err
		}
		return out.Close(time.Now().UnixMilli())
	})
}

// streamSink writes a part of a stream, counts its keys and reports its Gaps.
type streamSink struct {
	*Writer
	source *Source
}

func (s streamSink) WriteKey(k *kv.Listed) error {
	s.source.streamedKeys.Add(1)
	return s.Writer.WriteKey(k)
}

// StreamedKeys returns the number of keys that WriteStream has written.
func (s *Source) StreamedKeys() int64 { return s.streamedKeys.Load() }

func (s streamSink) WriteGap(g *Gap) error {
	s.source.Gaps.Add(g)
	return s.Writer.WriteGap(g)
}

// NewStreamIterator starts reading a stream. The name is for problem reports.
func NewStreamIterator(name string, r io.Reader) *Iterator {
	in := &streamInput{
		name:   name,
		frames: frameReader{r: bufio.NewReaderSize(r, bufferSize)},
		seen:   map[int]bool{},
		part:   manifestPart,
	}
	it := &Iterator{input: in, replacedKeys: map[string]struct{}{}}
	if it.ensureOpen() { // a manifest is trusted only if data matches it
		it.Cluster = in.first.Cluster
		it.Prefix = in.first.Prefix
		it.Settings = in.first.Settings
		it.Epochs.First = it.Settings.confirmedEpoch()
		it.StartedAt = in.first.StartedAt
		it.TakenAt, it.KeysReadAt = it.StartedAt, it.StartedAt
	}
	return it
}

// streamInput splits a stream into parts. The first valid header identifies the backup.
type streamInput struct {
	name   string
	frames frameReader
	first  *Header      // the first valid header; nil before it
	seen   map[int]bool // the parts that were opened
	part   int          // the last one that was opened
	ended  bool
}

func (in *streamInput) openNext(it *Iterator) *Reader {
	for !in.ended {
		h, err := in.frames.readHeader()
		switch {
		case errors.Is(err, io.EOF):
		case err != nil:
			if r := in.skipBadHeader(it, err); r != nil {
				return r
			}
		case h.Name != "":
			it.addProblem(in.name, "contains "+h.Name+", one file of a backup directory; restore the directory instead")
		default:
			if in.acceptHeader(it, &h) {
				return in.frames.newPartReader(h)
			}
			if h.Part == manifestPart && in.first == &h {
				// The first part should follow directly. scanToHeader would skip it if its header were corrupt.
				in.frames.seed = uint32(h.ID)
				continue
			}
		}
		in.ended = !in.frames.scanToHeader()
		if in.ended {
			in.reportMissing(it)
		}
	}
	return nil
}

// skipBadHeader reports an unreadable header, and returns a Reader if frames of this backup follow.
func (in *streamInput) skipBadHeader(it *Iterator, err error) *Reader {
	switch {
	case in.first == nil && (errors.Is(err, errNotBackup) || errors.Is(err, errTruncated)):
		it.addProblem(in.name, errNotBackup.Error()+". If it is compressed, decompress it first")
	case len(in.seen) == 0:
		it.addProblem(in.name, err.Error())
	default:
		it.addProblem(in.name, fmt.Sprintf("after part %d: %v", in.part, err))
	}
	if in.first == nil || in.first.ID == 0 {
		return nil
	}
	if r := in.frames.newPartReader(Header{ID: in.first.ID}); r.skipToValidFrame() {
		// The problem is reported, so the Iterator omits further read errors of this part.
		it.fileCorrupt = true
		return r
	}
	return nil
}

// acceptHeader reports whether a header starts a part that should be read.
func (in *streamInput) acceptHeader(it *Iterator, h *Header) bool {
	if in.first == nil {
		in.first, it.parts = h, h.Parts
		if h.Part == manifestPart {
			return false
		}
		if h.ID != 0 {
			// The stream starts with a part, so its manifest is lost. The header of each part repeats AuthRequired,
			// which is then the only known setting.
			h.Settings = &Settings{ManifestLost: true, AuthRequired: h.AuthRequired}
			it.addProblem(in.name, "the manifest is missing")
		}
	}
	switch {
	case h.identity() != in.first.identity():
		it.addProblem(in.name, describePart(h.Part)+" belongs to another backup")
	case h.Part < 0 || h.Part >= h.Parts || in.seen[h.Part]:
		it.addProblem(in.name, describePart(h.Part)+" is repeated or misplaced")
	default:
		it.done = len(in.seen) // the parts before this one
		in.seen[h.Part] = true
		in.part = h.Part
		return true
	}
	return false
}

func describePart(part int) string {
	if part == manifestPart {
		return "a manifest"
	}
	return fmt.Sprint("part ", part)
}

func (in *streamInput) reportMissing(it *Iterator) {
	if len(in.seen) == 0 && it.parts < 1 && len(it.corruption.Problems) == 0 {
		it.addProblem(in.name, "empty")
	}
	for part := 0; part < it.parts; part++ {
		if in.seen[part] {
			continue
		}
		first := part
		for part+1 < it.parts && !in.seen[part+1] {
			part++
		}
		if first == part {
			it.addProblem(in.name, fmt.Sprintf("part %d of %d is missing or corrupt", part, it.parts))
		} else {
			it.addProblem(in.name, fmt.Sprintf("parts %d to %d of %d are missing or corrupt", first, part, it.parts))
		}
	}
}

func (in *streamInput) reportError(it *Iterator, err error) {
	it.addProblem(in.name, fmt.Sprintf("part %d: %v", in.part, err))
}

func (in *streamInput) finishFile(*Iterator) {}

func (in *streamInput) Close() error { return nil }
