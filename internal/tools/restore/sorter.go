package restore

import (
	"context"
	"fmt"
	"slices"

	"unkai/internal/core/kv"
	"unkai/internal/core/ring"
	"unkai/internal/core/routes"
	"unkai/internal/core/wire"
	"unkai/internal/tools/migrate/records"
)

const (
	// partitionBits divides the hash space into 256 partitions. With the default number of buckets, a partition has
	// four, so that several nodes share the load.
	partitionBits  = 8
	partitionCount = 1 << partitionBits
	// spillBytes is the size at which a partition's buffer moves to its file. The buffers total 16 MiB.
	spillBytes = 64 << 10
)

// Sorter returns the records of a backup in the order in which the target stores them.
//
// A store is an LSM tree in the order of the keys' hashes, and each cluster has its own hash seed. In the order of the
// backup, every write would search a random part of the tree, and every compaction would rewrite much of it. The time
// per key would then grow with the store.
//
// The Sorter distributes the records over partitions of the target's hash space, and returns one partition after the
// other. Within a partition, they keep their order. It produces sorted runs, each of which ends with the input, or when
// its temporary files cannot grow or an fsync fails.
type Sorter struct {
	next   func() (*records.Record, error)
	table  *routes.Table
	space  ring.Space
	spool  *spool
	report func(line string)

	partitions [partitionCount]partition
	remaining  []partition  // The rest of the sorted run that Read returns
	chunk      *wire.Reader // The rest of the current chunk
	err        error        // Of next

	read, returned int64 // Records since the start
	hasReported    bool
}

// partition holds the encoded records of a range of hashes, as chunks of whole records.
type partition struct {
	file   spoolFile // The earlier chunks
	buffer []byte    // The last chunk
}

// NewSorter returns a Sorter of the records that next returns, for a cluster with a routing table. It creates its
// temporary files in dir. report receives a note if that fails. The caller must call Close.
func NewSorter(next func() (*records.Record, error), table *routes.Table, dir string, report func(string)) *Sorter {
	return &Sorter{
		next:   next,
		table:  table,
		space:  ring.NewSpace(table.Seed, len(table.Buckets)),
		spool:  newSpool(dir),
		report: report,
		chunk:  wire.NewReader(nil),
	}
}

// Read returns the next record. After the last one, it returns the error of the input.
func (s *Sorter) Read(ctx context.Context) (*records.Record, error) {
	for s.chunk.Len() == 0 {
		var err error
		switch {
		case ctx.Err() != nil:
			err = ctx.Err()
		case len(s.remaining) > 0:
			err = s.loadChunk()
		case s.err != nil:
			err = s.err
		default:
			s.fillSortedRun()
		}
		if err != nil {
			return nil, err
		}
	}
	s.returned++
	return decodeRecord(s.chunk), nil
}

// Progress returns how many records the Sorter has returned and read.
func (s *Sorter) Progress() (returned, read int64) { return s.returned, s.read }

// fillSortedRun reads the records of the next sorted run.
func (s *Sorter) fillSortedRun() {
	s.remaining = s.partitions[:]
	s.spool.resetLimit()
	for {
		r, err := s.next()
		if err != nil {
			s.err = err
			return
		}
		s.read++
		p := &s.partitions[s.space.Hash(s.table.RecordOf(r.Key))>>(64-partitionBits)]
		p.buffer = appendRecord(p.buffer, r)
		if len(p.buffer) < spillBytes {
			continue
		}
		if err := s.spool.appendChunk(&p.file, p.buffer); err != nil { // The chunk stays in memory
			s.reportShortRun(err)
			return
		}
		p.buffer = p.buffer[:0]
		if cap(p.buffer) > 2*spillBytes { // It has held a large value
			p.buffer = nil
		}
	}
}

func (s *Sorter) reportShortRun(cause error) {
	if !s.hasReported {
		s.report(fmt.Sprintf("the restore may be slower, because it cannot sort all keys at once: %v", cause))
	}
	s.hasReported = true
}

// loadChunk takes the next chunk of the sorted run. It deletes each file after its last chunk.
func (s *Sorter) loadChunk() error {
	p := &s.remaining[0]
	if p.file.hasChunks() {
		chunk, err := s.spool.takeChunk(&p.file)
		if err != nil {
			return fmt.Errorf("read a temporary file: %w", err)
		}
		s.chunk = wire.NewReader(chunk)
		return nil
	}
	s.chunk = wire.NewReader(p.buffer)
	p.close()
	s.remaining = s.remaining[1:]
	return nil
}

func (p *partition) close() {
	p.file.close()
	p.buffer = nil // Records may refer to it
}

// Close deletes the temporary files.
func (s *Sorter) Close() {
	for i := range s.partitions {
		s.partitions[i].close()
	}
}

// The flags of an encoded item.
const (
	flagStale = 1 << iota
	flagWon
)

// appendRecord encodes the fields that the record of a backup has.
func appendRecord(b []byte, r *records.Record) []byte {
	b = wire.AppendU32(wire.AppendBytes(b, r.Key), uint32(len(r.Siblings)))
	for _, it := range slices.Concat([]kv.Item{r.Item}, r.Siblings) {
		b = wire.AppendU32(wire.AppendBytes(b, it.Value), it.Flags)
		b = wire.AppendU64(wire.AppendU64(b, uint64(it.Expiry)), it.CAS)
		b = append(b, wire.FlagIf(it.Stale, flagStale)|wire.FlagIf(it.Won, flagWon))
	}
	return b
}

// decodeRecord is the inverse of appendRecord. It cannot fail, because the spool authenticates each chunk.
func decodeRecord(in *wire.Reader) *records.Record {
	r := &records.Record{Key: in.Bytes()}
	siblings := in.U32()
	r.Item = decodeItem(in)
	for range siblings {
		r.Siblings = append(r.Siblings, decodeItem(in))
	}
	return r
}

func decodeItem(in *wire.Reader) kv.Item {
	it := kv.Item{Value: in.Bytes(), Flags: in.U32(), Expiry: int64(in.U64()), CAS: in.U64()}
	flags := in.U8()
	it.Stale, it.Won = flags&flagStale != 0, flags&flagWon != 0
	return it
}
