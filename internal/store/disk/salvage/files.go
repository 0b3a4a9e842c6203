package salvage

import (
	"unkai/internal/store/disk/layout"
)

// Files identifies the files of one store, and what the node expects of them.
type Files struct {
	Dir layout.Directory
	// Synced and MinGeneration are the evidence outside Dir. They tell which writes the store must have.
	Synced        layout.SyncedFile
	MinGeneration uint64
	// Buckets is the expected bucket count, or 0 if any count is valid.
	Buckets int
	// BootID identifies this boot of the operating system. It is nil if that is unknown.
	BootID []byte
}
