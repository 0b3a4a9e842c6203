package stats

import (
	"fmt"
	"os"
	"runtime"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"unkai/internal/api"
	"unkai/internal/telemetry/latency"
)

// Launch describes how the command started a process. It is zero for an embedded node.
type Launch struct {
	Settings    []api.Setting
	MemoryLimit int64 // Of the cgroup, in bytes; 0 if there is none
}

// UsageMeter measures the CPU time of this process. The zero value is ready to use, and it is safe for
// concurrent use. A node or gateway reports the result to operators in an api.Process.
type UsageMeter struct {
	mu      sync.Mutex    // Guards the fields below
	uptime  time.Duration // At the last sample
	cpuTime time.Duration // User and system time until the last sample
	cores   float64       // Used between the last two samples
}

// Sample ends an interval, unless it has lasted less than a second. Describe reports the CPU usage of the
// last one.
func (m *UsageMeter) Sample(uptime time.Duration) {
	var usage unix.Rusage
	_ = unix.Getrusage(unix.RUSAGE_SELF, &usage) // Cannot fail with these arguments
	cpuTime := time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	m.mu.Lock()
	defer m.mu.Unlock()
	if elapsed := uptime - m.uptime; elapsed >= time.Second {
		m.cores = float64((cpuTime - m.cpuTime).Milliseconds()) / float64(elapsed.Milliseconds())
		m.uptime = uptime
		m.cpuTime = cpuTime
	}
}

// Describe returns the process's resource usage. cert is nil if it has no certificate.
// It omits the CPU and memory of a server that shares its process with a program or a simulation.
func (m *UsageMeter) Describe(version string, uptime time.Duration, launch *Launch, cert *api.TLSStatus) api.Process {
	p := api.Process{Version: version, Uptime: uptime.Seconds(), MemoryLimit: launch.MemoryLimit}
	if cert != nil {
		p.CertificateExpires = cert.Expires.Format(time.RFC3339)
	}
	if launch.Settings == nil {
		return p
	}
	p.Settings = map[string]string{}
	for _, s := range launch.Settings {
		if slices.Contains(api.ReplySettings, s.Name) {
			p.Settings[s.Name] = s.Value
		}
	}
	p.Cores = runtime.GOMAXPROCS(0)
	p.MemoryBytes = readResidentBytes()
	m.mu.Lock()
	defer m.mu.Unlock()
	p.CPU = m.cores
	return p
}

// readResidentBytes returns 0 on a system without /proc.
func readResidentBytes() int64 {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		return 0
	}
	var size, resident int64
	if _, err := fmt.Sscan(string(text), &size, &resident); err != nil {
		return 0
	}
	return resident * int64(os.Getpagesize())
}

// Latencies returns the recent latency of the batches that r has recorded.
func Latencies(r *latency.Recorder) api.Latencies {
	reads, writes := r.Recent()
	return api.Latencies{
		Reads:  api.NewLatency(reads.Batches, reads.P99),
		Writes: api.NewLatency(writes.Batches, writes.P99),
	}
}
