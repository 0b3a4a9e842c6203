//go:build !unix

package disk

// readFileLimit returns 0, which means that the process's limit on open files is unknown.
// Config.MaxOpenFiles then defaults to MinOpenFiles.
func readFileLimit() uint64 { return 0 }
