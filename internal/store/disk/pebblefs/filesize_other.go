//go:build !unix

package pebblefs

import "os"

// reclaimableBytes estimates the disk space that removing a file would free.
func reclaimableBytes(f os.FileInfo) int64 { return f.Size() }
