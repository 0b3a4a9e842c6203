//go:build !linux

package pebblefs

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// OverlapFS changes nothing on a system that has no non-blocking file reads.
type OverlapFS struct {
	vfs.FS
	DeviceReads *atomic.Int64 // Counts the reads that missed the page cache
}

func (o OverlapFS) Unwrap() vfs.FS { return o.FS }
