package controller

import "testing"

func TestBucketSizesKeepLargestKnownSize(t *testing.T) {
	w := bucketSizes{}
	w.recordSize(1, -1)
	w.recordSize(1, 5)
	w.recordSize(1, 7)
	w.recordSize(1, -1)
	w.recordSize(1, 6)
	w.recordSize(2, -1)
	w.recordSize(3, 0)
	if w.sizeOf(1) != 7 || w.sizeOf(2) >= 0 || w.sizeOf(3) != 0 || w.sizeOf(4) >= 0 {
		t.Errorf("%v", w)
	}
}
