package load

import "math"

// The sizes of sessions, in bytes.
const (
	MinSessionSize = 200
	MaxSessionSize = 16_000
)

// MeanSessionSize is about 3,600 bytes.
var MeanSessionSize = (MaxSessionSize - MinSessionSize) / math.Log(MaxSessionSize/MinSessionSize)

// SessionsIn returns the number of sessions whose values add up to the given gigabytes.
func SessionsIn(gigabytes float64) int { return int(gigabytes * 1e9 / MeanSessionSize) }

// SetSession returns the request that writes a session with a TTL in seconds. The sizes are
// log-uniform: each doubling is equally likely.
func SetSession(key, ttl int) Request {
	const goldenRatio = 0x9e3779b97f4a7c15 // Spreads consecutive keys evenly
	position := float64(uint64(key)*goldenRatio) / (1 << 64)
	size := MinSessionSize * math.Pow(MaxSessionSize/MinSessionSize, position)
	return Request{Op: Set, Key: key, Size: int(size), TTL: ttl}
}
