package disk

import "github.com/cockroachdb/pebble/v2/vfs"

// sizes holds Pebble's size options, in bytes.
type sizes struct {
	memTable     uint64 // Also bounds a WAL file
	flushedTable int64  // An SSTable in L0, including its blob file
	baseTable    int64  // An SSTable in the first level below L0; see targetFileSize
	maxTable     int64  // Any SSTable below L0
	baseLevel    int64  // The first level below L0
	manifest     int64  // Pebble starts a new manifest at this size
}

// defaultSizes lets a flush write one SSTable and one blob file. Larger stores have more levels and
// therefore larger SSTables.
var defaultSizes = sizes{
	memTable: 32 << 20, flushedTable: 64 << 20, baseTable: 8 << 20, maxTable: 512 << 20,
	baseLevel: 256 << 20, manifest: 16 << 20,
}

// minDiskForDefaults is the smallest disk that uses the default memtable size.
const minDiskForDefaults = 4 << 30

// sizesForCapacity scales the sizes down for a smaller disk. A compaction rewrites the base level or
// about eleven SSTables, and its output must fit into the reserve, which is 1% of the disk. On a very
// small disk, the WAL and the flushes would otherwise use most of the space.
func sizesForCapacity(capacity uint64) sizes {
	s := defaultSizes
	reserve := max(int64(capacity/100), minReserve)
	s.maxTable = min(s.maxTable, reserve/16)
	s.baseLevel = min(s.baseLevel, reserve/4)
	if capacity < minDiskForDefaults {
		s.flushedTable = 4 << 20
		s.baseTable = 4 << 20
		s.maxTable = 8 << 20
	}
	minMemTable := s.memTable >> 7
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
// size doubles with each level. It doubles twice for the fourth, which a store gets at about 28 GB,
// to leave more blob references for each SSTable.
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

// retainShiftFor returns how many times to halve the write buffers that are kept between commit
// groups. Together they then use at most as much memory as five memtables of the given size.
func retainShiftFor(memTableBytes int64) (shift uint8) {
	for memTableBytes > 0 && defaultSizes.memTable>>shift > uint64(memTableBytes) {
		shift++
	}
	return shift
}
