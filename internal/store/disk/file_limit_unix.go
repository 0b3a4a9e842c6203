//go:build unix

package disk

import "golang.org/x/sys/unix"

// readFileLimit returns the process's limit on open files, or 0 if it is unknown.
func readFileLimit() uint64 {
	var l unix.Rlimit
	if unix.Getrlimit(unix.RLIMIT_NOFILE, &l) != nil {
		return 0
	}
	return uint64(l.Cur) //nolint:unconvert // The field is signed on FreeBSD
}
