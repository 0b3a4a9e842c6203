package controller

import "unkai/internal/core/kv"

// bucketSizes holds the largest size that any node reported for each bucket, in bytes. Nodes report the
// sizes of the buckets that they have copied, and advanceMigrations adds them to the job's progress.
type bucketSizes map[kv.Bucket]int64

// recordSize records one node's report. A negative size means unknown and is ignored.
func (s bucketSizes) recordSize(b kv.Bucket, bytes int64) {
	if old, ok := s[b]; bytes >= 0 && (!ok || bytes > old) {
		s[b] = bytes
	}
}

// sizeOf returns the size of b, or -1 if no node has reported it.
func (s bucketSizes) sizeOf(b kv.Bucket) int64 {
	if bytes, ok := s[b]; ok {
		return bytes
	}
	return -1
}
