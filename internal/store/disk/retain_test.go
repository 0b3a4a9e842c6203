package disk

import "testing"

func TestRetainedBuffersShrinkWithMemTable(t *testing.T) {
	if shift := retainShiftFor(0); shift != 0 {
		t.Errorf("the default shift is %d", shift)
	}
	for memTable := int64(1 << 20); memTable <= 32<<20; memTable += 1 << 20 {
		shift := retainShiftFor(memTable)
		retained := int64(maxRetainedBatch >> shift)
		for size := maxRetainedBytes; size > 0; size /= 2 {
			buffer := writeBuffer{data: make([]byte, size)}
			if buffer.reset(shift); cap(buffer.data) > 0 {
				retained += 2 * shardCount * int64(cap(buffer.data))
				break
			}
		}
		if retained > 5*memTable {
			t.Errorf("with a memtable of %d bytes, the store retains %d", memTable, retained)
		}
	}
}
