package bench

import (
	"crypto/tls"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"
	"unicode"
)

// Limits of a Workload, chosen to fit in one process.
const (
	MaxConnections = 20_000
	MaxPipeline    = 1024
	MaxKeys        = 1_000_000_000
	MaxValueLen    = 64 << 20
	// maxPrefix leaves space for a run ID and a key ID within memcached's limit of 250 bytes per key.
	maxPrefix  = 200
	maxWorkers = 256
	// maxInFlight limits the total bytes of values in flight on all connections.
	maxInFlight = 4 << 30
)

// Values of Workload.Protocol and Workload.Distribution.
const (
	ProtocolText = "text" // the classic protocol: get, set
	ProtocolMeta = "meta" // the meta protocol: mg, ms

	Uniform    = "uniform"    // All keys are equally likely
	Zipf       = "zipf"       // Skewed, with exponent 0.99
	Sequential = "sequential" // each connection walks through the keys
)

// Workload configures a benchmark run.
type Workload struct {
	// Endpoints are memcached addresses (HOST:PORT), assigned to connections round-robin.
	Endpoints   []string
	Connections int
	// Pipeline is the maximum number of requests per burst. A connection sends its next burst after all replies
	// have arrived.
	Pipeline int
	Protocol string

	Keys         int
	Prefix       string // Prefix of every key
	Distribution string
	ReadPercent  float64 // percentage of requests that are gets
	// MinValueLen and MaxValueLen bound the size of values; sizes between are
	// equally likely.
	MinValueLen, MaxValueLen int

	// Rate is the total requests per second of an open loop. Requests become due at that rate, but a connection
	// still has only one burst in flight. Latency is measured from the time a request was due. 0 selects a closed
	// loop, in which a connection sends as soon as it has its replies.
	Rate float64

	// Duration and Operations end the measurement, whichever comes first;
	// 0 is no limit.
	Duration   time.Duration
	Operations int64
	WarmUp     time.Duration // Unmeasured load before the measurement
	Preload    bool          // Set every key once first, unmeasured
	Verify     bool          // Check the bytes of every value that is read, and that its length is in range
	Seed       uint64
	Timeout    time.Duration // Limits each dial and each wait for a reply
	// TLS, if not nil, is used for all connections.
	TLS *tls.Config
	// Login, if not nil, opens an authenticated connection with dial.
	Login func(dial func() (net.Conn, error)) (net.Conn, error)

	// Workers is the number of workers that share the connections. The default is half the number
	// of CPUs, which leaves the other half to the server.
	Workers int

	// OnProgress, if not nil, is called once a second.
	OnProgress func(Progress)

	// SharedServers means that applications may use the servers too. Keys then get a TTL and a
	// prefix that is unique to the run, and Run deletes them at the end. With KeepKeys, all runs
	// use the same keys and leave them to expire.
	SharedServers, KeepKeys bool

	ttl     time.Duration // TTL of every key; 0 for none
	written keySet        // keys to delete at the end; nil: none

	// disableEpoll selects goroutineDriver, for tests.
	disableEpoll bool
	// redialTimeout replaces defaultRedialTimeout unless it is 0, for tests.
	redialTimeout time.Duration
}

// DefaultWorkload returns ten seconds of the workload for which Unkai has performance targets.
func DefaultWorkload() Workload {
	return Workload{
		Endpoints:    []string{"127.0.0.1:11211"},
		Connections:  64,
		Pipeline:     1,
		Protocol:     ProtocolText,
		Keys:         100_000,
		Prefix:       "key:",
		Distribution: Uniform,
		ReadPercent:  90,
		MinValueLen:  100,
		MaxValueLen:  100,
		Duration:     10 * time.Second,
		Preload:      true,
		Seed:         1,
		Timeout:      5 * time.Second,
	}
}

// Validate returns an error that lists every invalid setting.
func (l *Workload) Validate() error {
	var problems []string
	check := func(ok bool, format string, args ...any) {
		if !ok {
			problems = append(problems, fmt.Sprintf(format, args...))
		}
	}
	checkRange := func(name string, n, low, high int) {
		check(n >= low && n <= high, "%s is %d: must be from %d to %d", name, n, low, high)
	}
	check(len(l.Endpoints) > 0, "no endpoint")
	checkRange("connections", l.Connections, 1, MaxConnections)
	checkRange("pipeline", l.Pipeline, 1, MaxPipeline)
	checkRange("keys", l.Keys, 1, MaxKeys)
	checkRange("smallest value", l.MinValueLen, 0, MaxValueLen)
	checkRange("largest value", l.MaxValueLen, l.MinValueLen, MaxValueLen)
	checkRange("workers", l.Workers, 0, maxWorkers)
	check(l.Connections*l.Pipeline*l.MaxValueLen <= maxInFlight,
		"connections × pipeline × value size is more than %d bytes", maxInFlight)
	check(l.Protocol == ProtocolText || l.Protocol == ProtocolMeta, "protocol %q is neither %s nor %s",
		l.Protocol, ProtocolText, ProtocolMeta)
	check(slices.Contains([]string{Uniform, Zipf, Sequential}, l.Distribution),
		"distribution %q must be %s, %s or %s", l.Distribution, Uniform, Zipf, Sequential)
	check(len(l.Prefix) <= maxPrefix && !strings.ContainsFunc(l.Prefix, isInvalidKeyRune),
		"prefix %q: must have at most %d bytes and no spaces or control characters", l.Prefix, maxPrefix)
	check(l.ReadPercent >= 0 && l.ReadPercent <= 100, "reads is %g: must be a percentage from 0 to 100", l.ReadPercent)
	check(l.Rate >= 0 && l.Rate <= 1e9, "rate is %g: must be from 0 to 1e9", l.Rate)
	check(l.Duration >= 0 && l.WarmUp >= 0 && l.Operations >= 0, "durations and operations cannot be negative")
	check(l.Duration > 0 || l.Operations > 0, "a duration or a number of operations is required")
	check(l.Timeout > 0, "timeout must be positive")
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("load: %s", strings.Join(problems, "; "))
}

func isInvalidKeyRune(r rune) bool { return r == ' ' || unicode.IsControl(r) }
