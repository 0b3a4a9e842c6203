package harness

import (
	"regexp"
	"strconv"
	"strings"
	"time"
)

// clockSlack is the allowed difference between two servers' clocks, in seconds.
const clockSlack = 2

// IsSameReply compares two reply lines of the meta protocol. TTLs (t, exp) and ages (l, la) may differ by
// clockSlack plus the elapsed time, because a busy machine may stall between two requests. All other
// fields must match exactly.
func IsSameReply(a, b string, elapsed time.Duration) bool {
	if a == b {
		return true
	}
	f, g := strings.Split(a, " "), strings.Split(b, " ")
	if len(f) != len(g) || f[0] != g[0] {
		return false
	}
	switch f[0] {
	case "HD", "VA", "EN", "NF", "NS", "EX", "ME":
	default:
		return false
	}
	for i := range f {
		if f[i] != g[i] && !isWithinSlack(f[i], g[i], clockSlack+int(elapsed/time.Second)) {
			return false
		}
	}
	return true
}

var secondsPattern = regexp.MustCompile(`^(t|l|exp=-?|la=)(\d+)$`)

func isWithinSlack(a, b string, slack int) bool {
	x, y := secondsPattern.FindStringSubmatch(a), secondsPattern.FindStringSubmatch(b)
	if x == nil || y == nil || x[1] != y[1] {
		return false
	}
	m, n := parseSeconds(x[2]), parseSeconds(y[2])
	return max(m-n, n-m) <= slack
}

// parseSeconds parses a TTL or age. If the T flag has just expired an item, memcached reports a TTL
// that has wrapped around at 32 bits. parseSeconds returns 0 for it.
func parseSeconds(s string) int {
	n, err := strconv.Atoi(s)
	if err != nil || n > 1<<32-1e6 {
		return 0
	}
	return n
}
