package servercmd

import (
	"net/http"
	_ "net/http/pprof" // Registers the profile handlers on http.DefaultServeMux
	"runtime"

	"unkai/internal/server/admin"
)

// heapSampleBytes is the mean allocation between two samples of the heap profile. Each sample unwinds a deep stack.
// With Go's default of 512 KiB, that takes 3 % of the CPU time of an edit of a 20 kB value.
const heapSampleBytes = 4 << 20

// Importing net/http/pprof changes http.DefaultServeMux. Only the binary does so, and passes the handlers
// to the admin server. A program that embeds a node does not import this package.
func init() {
	admin.Profiles = http.DefaultServeMux
	runtime.MemProfileRate = heapSampleBytes
}
