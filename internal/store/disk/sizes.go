package disk

import (
	"github.com/cockroachdb/pebble/v2/vfs"

	"unkai/internal/store/disk/layout"
)

// sizes holds Pebble's size options, in bytes.
type sizes struct {
	memTable     uint64 // Also bounds a WAL file
	flushedTable int64  // An SSTable in L0, including its blob file
	baseTable    int64  // An SSTable in the first level below L0; see targetFileSize
	maxTable     int64  // Any SSTable below L0
	baseLevel    int64  // The first level below L0
	manifest     int64  // Pebble starts a new manifest at this size
}

// defaultSizes lets a flush write one SSTable of records and one blob file. Larger stores have more levels and
// therefore larger SSTables.
var defaultSizes = sizes{
	memTable: 32 << 20, flushedTable: 64 << 20, baseTable: 8 << 20, maxTable: 512 << 20,
	baseLevel: 256 << 20, manifest: 16 << 20,
}

// minDiskForDefaults is the smallest disk that uses the default memtable size.
// On a smaller disk, the WAL and the flushes would use too much of the space.
const minDiskForDefaults = 4 << 30

// sizesForCapacity scales the sizes down for a smaller disk, for two reasons.
//
// A compaction's output must fit into the reserve. From 1 GiB on, the reserve is 1% of the disk or layout.MinReserve
// (256 MiB), whichever is larger. A compaction rewrites the base level, or one SSTable and about ten that it overlaps
// in the next level.
//
// Below minDiskForDefaults, the WAL and the flushes would use most of the space. The SSTables then start
// from smaller sizes, and all sizes halve with the capacity. Compactions therefore also fit below 1 GiB,
// where the reserve is a quarter of the disk (layout.DefaultReserve).
func sizesForCapacity(capacity uint64) sizes {
	s := defaultSizes
	reserve := max(int64(capacity/100), layout.MinReserve)
	s.maxTable = min(s.maxTable, reserve/16)
	s.baseLevel = min(s.baseLevel, reserve/4)
	if capacity < minDiskForDefaults {
		s.flushedTable = 4 << 20
		s.baseTable = 4 << 20
		s.maxTable = 8 << 20
	}
	minMemTable := s.memTable >> 7 // 256 KiB, which a disk below 64 MiB gets
	for ; capacity < minDiskForDefaults && s.memTable > minMemTable; capacity *= 2 {
		s.memTable /= 2
		s.flushedTable /= 2
		s.baseTable /= 2
		s.maxTable /= 2
		s.baseLevel /= 2
		s.manifest /= 2
	}
	return s
}

// targetFileSize returns the size of SSTables in L0 for 0, and in the nth level in use below it. The
// size doubles with each level, and twice for the fourth.
//
// Each level is ten times as large as the one above it, so by default a store gets the fourth at about
// 28 GB. Larger SSTables keep their number low in such a store. That matters because all SSTables share
// one memory budget for their references to blob files (blobDepthFor).
func (s sizes) targetFileSize(n int) int64 {
	if n == 0 {
		return s.flushedTable
	}
	return min(s.baseTable<<(n-1+n/4), s.maxTable)
}

func sizesForDir(fs vfs.FS, dir string) sizes {
	d, err := fs.GetDiskUsage(dir)
	if err != nil {
		return defaultSizes
	}
	return sizesForCapacity(d.TotalBytes)
}

// retainShiftFor returns how many times to halve the limits on the memory that is kept for reuse after
// a commit. That memory is the Pebble batch (maxRetainedBatch) and each shard's two buffers of pending
// writes (maxRetainedBytes). The limits add up to less than five default memtables, and halve with the
// memtable's size.
func retainShiftFor(memTableBytes int64) (shift uint8) {
	for memTableBytes > 0 && defaultSizes.memTable>>shift > uint64(memTableBytes) {
		shift++
	}
	return shift
}
