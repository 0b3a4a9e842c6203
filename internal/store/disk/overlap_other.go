//go:build !linux

package disk

import (
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// overlapFS changes nothing on a system that has no non-blocking file reads.
type overlapFS struct {
	vfs.FS
	deviceReads *atomic.Int64
}

func (o overlapFS) Unwrap() vfs.FS { return o.FS }
