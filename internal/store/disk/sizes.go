package disk

import "github.com/cockroachdb/pebble/v2/vfs"

// sizes holds Pebble's size options, in bytes.
type sizes struct {
	memTable  uint64 // Also bounds a WAL file
	table     int64  // Doubled in lower levels; an SSTable's Bloom filter is read and cached as a whole
	baseLevel int64  // The first level below L0
	manifest  int64
}

var defaultSizes = sizes{memTable: 32 << 20, table: 4 << 20, baseLevel: 64 << 20, manifest: 16 << 20}

// minDiskForDefaults is the smallest disk that uses defaultSizes.
const minDiskForDefaults = 4 << 30

// sizesForCapacity scales the sizes down for a small disk. Otherwise the WAL, flushes and
// compactions would use most of it.
func sizesForCapacity(capacity uint64) sizes {
	s := defaultSizes
	for minMemTable := s.memTable >> 7; capacity < minDiskForDefaults && s.memTable > minMemTable; capacity *= 2 {
		s.memTable /= 2
		s.table /= 2
		s.baseLevel /= 2
		s.manifest /= 2
	}
	return s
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
