//go:build !unix

package pebblefs

import "os"

// reclaimableBytes estimates the disk space that removing a file would free.
// Ballast uses it to measure the files that reserve disk space. Unlike the Unix version, it does not account
// for hard links or sparse files.
func reclaimableBytes(f os.FileInfo) int64 { return f.Size() }
