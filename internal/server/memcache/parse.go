package memcache

import (
	"bytes"
	"math"
	"strconv"
	"strings"

	"unkai/internal/server/frontend"
)

// nextToken splits off the first token of a line. Only spaces separate tokens. The token is empty
// at the end of the line.
func nextToken(line []byte) (token, rest []byte) {
	start := 0
	for start < len(line) && line[start] == ' ' {
		start++
	}
	line = line[start:]
	end := bytes.IndexByte(line, ' ')
	if end < 0 {
		end = len(line)
	}
	return line[:end], line[end:]
}

// maxFields is the number of tokens that splitFields returns, which is enough for every caller.
const maxFields = 8

// splitFields returns a line's first maxFields tokens, and the total token count.
func splitFields(line []byte) (fields [maxFields][]byte, n int) {
	for {
		var token []byte
		token, line = nextToken(line)
		if len(token) == 0 {
			return fields, n
		}
		if n < maxFields {
			fields[n] = token
		}
		n++
	}
}

// parseUint parses a decimal number, which may start with a plus sign. For a valid number, the conversion to a string
// does not allocate.
func parseUint(b []byte) (uint64, bool) {
	n, err := strconv.ParseUint(strings.TrimPrefix(string(b), "+"), 10, 64)
	return n, err == nil
}

// parseInt parses a signed decimal number. It rejects math.MinInt64, whose negation would overflow.
func parseInt(b []byte) (int64, bool) {
	n, err := strconv.ParseInt(string(b), 10, 64)
	return n, err == nil && n != math.MinInt64
}

const (
	// maxRelativeExpiry is the largest exptime, in seconds, that is a TTL and not a Unix time.
	// The memcached protocol sets it at 30 days.
	maxRelativeExpiry = 60 * 60 * 24 * 30
	// year2100 is the Unix time at which 2100 starts. A larger 32-bit exptime is a negative number
	// that the client printed as unsigned, as pylibmc does.
	year2100 = 4102444800
)

// textExpiry converts an exptime of the text protocols to Unix milliseconds. 0 means never, up to
// 30 days is a TTL, a larger value is a Unix time, and a negative value has already expired.
func textExpiry(seconds, now int64) int64 {
	if seconds >= year2100 && seconds <= math.MaxUint32 {
		return frontend.AlreadyExpired
	}
	return absoluteExpiry(seconds, now)
}

// expiryTime is textExpiry, but reads the clock only if needed. Most items never expire.
func (c *conn) expiryTime(seconds int64) int64 {
	if seconds == 0 {
		return 0
	}
	return textExpiry(seconds, c.s.TTLBase())
}

// absoluteExpiry is textExpiry without the year2100 rule. In the binary protocol an exptime is
// unsigned, and clients send the maximum to mean never.
func absoluteExpiry(seconds, now int64) int64 {
	switch {
	case seconds == 0:
		return 0
	case seconds < 0:
		return frontend.AlreadyExpired
	case seconds <= maxRelativeExpiry:
		return now + seconds*1000
	case seconds > math.MaxInt64/1000:
		return math.MaxInt64
	}
	return seconds * 1000
}

// hasFlag reports whether one of the tokens of a meta command starts with the letter f.
func hasFlag(flags []byte, f byte) bool {
	for token := range bytes.SplitSeq(flags, []byte(" ")) {
		if len(token) > 0 && token[0] == f {
			return true
		}
	}
	return false
}
