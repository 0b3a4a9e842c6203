//go:build !unix

package pebblefs

import "os"

func reclaimableBytes(f os.FileInfo) int64 { return f.Size() }
