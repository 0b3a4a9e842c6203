package memcache

import (
	"strings"
	"testing"

	"unkai/internal/server/frontend"
)

func TestDataOfMalformedCommandNeverRuns(t *testing.T) {
	s := startServer(t, func(c *frontend.Config) { c.MaxValueLen = 20 })
	for request, want := range map[string]string{
		"set my new key 0 0 12\r\n":                  "ERROR",
		"add my key 0 0 12 noreply\r\n":              "ERROR",
		"append  0 0 12\r\n":                         "ERROR",
		"cas k 0 0 12\r\n":                           "ERROR",
		"set my\nkey 0 0 12\r\n":                     "ERROR",
		"\ufeffset k 0 0 12\r\n":                     "ERROR",
		"SET k 0 0 12\r\n":                           "ERROR",
		"set\tk\t0\t0\t12\r\n":                       "ERROR",
		"set my key 0 0 14\r\n\r\n":                  badFormat,
		"set user 7 0 0 14\r\n\r\n":                  badFormat,
		"cas user 7 0 0 14 1\r\n\r\n":                badFormat,
		"set k 0 0 -1\r\n":                           badFormat,
		"set k 0 0 99999999999\r\n":                  badFormat,
		"set k 0 0 1\r\nabc":                         badChunk,
		"set k x 0 1\r\nabc":                         badFormat,
		"set k 0 0 21\r\n" + strings.Repeat("x", 23): tooLarge,
		"ms\r\n":                    "ERROR",
		"ms my key 12\r\n":          badFormat,
		"ms user 0 cart 14\r\n\r\n": badFlag,
		"ms k 1\r\nabc":             badChunk,
		"ms k 1 !\r\nabc":           badFlag,
		"list 1 2\r\n":              "ERROR",
		"list 1\r\nabc":             badChunk,

		"ms " + strings.Repeat("k", 251) + " 0 14\r\n\r\n": badFormat,
	} {
		t.Run(request[:min(len(request), 30)], func(t *testing.T) {
			c := s.dial(t)
			c.send("set other 0 0 1\r\nx\r\ntouch other 0\r\n" + request + "delete other\r\nquit\r\n")
			c.wantThenEOF("STORED\r\nTOUCHED\r\n" + want + "\r\n")
			c = s.dial(t)
			c.send("mg other\r\n")
			c.want("HD\r\n")
		})
	}
}

func TestRejectedDataOfKnownLengthIsSkipped(t *testing.T) {
	const rest = "flush_all\r\nmn\r\n"
	c := startServer(t, nil).dial(t)
	for split := range len("flush_all\r\n") {
		c.send("set k x 0 9\r\n" + rest[:split])
		c.want(badFormat + "\r\n")
		c.send(rest[split:])
		c.want("MN\r\n")
	}
}
