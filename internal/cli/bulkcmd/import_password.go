package bulkcmd

import (
	"os"
	"runtime"
	"strings"
	"unsafe"
)

// hidePassword overwrites the credentials of a URL in the process's arguments, which every user of the machine can
// read. It returns a copy of the URL.
func hidePassword(address string) string {
	address = strings.Clone(address)
	end := strings.LastIndexByte(address, '@')
	if end < 0 || runtime.GOOS != "linux" {
		return address
	}
	start := 0
	if scheme, _, found := strings.Cut(address[:end], "://"); found {
		start = len(scheme) + len("://")
	}
	for _, arg := range os.Args {
		if arg == address { // On Linux, os.Args refers to the writable memory that the kernel shows
			copy(unsafe.Slice(unsafe.StringData(arg), len(arg))[start:], strings.Repeat("x", end-start))
		}
	}
	return address
}
