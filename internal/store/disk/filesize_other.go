//go:build !unix

package disk

import "os"

func reclaimableBytes(f os.FileInfo) int64 { return f.Size() }
