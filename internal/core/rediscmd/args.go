package rediscmd

import (
	"strconv"

	"unkai/internal/core/resp"
)

// Error replies that several commands share.
var (
	SyntaxError = resp.Error("ERR syntax error")
	NotInteger  = resp.Error("ERR value is not an integer or out of range")
	TooLarge    = Unsupported(resp.ErrArgTooLarge.Error())
	NoSuchKey   = resp.Error("ERR no such key")

	wrongType = resp.Error("WRONGTYPE Operation against a key holding the wrong kind of value")
)

// Unsupported returns the reply to a request that Redis would serve. Its code is not ERR, because
// phpredis returns the same for ERR as for a miss. Programs may search for the text from ERR on.
func Unsupported(reason string) resp.Value { return resp.Error("UNSUPPORTED ERR " + reason) }

// WrongArity returns the reply to a request with the wrong number of arguments.
func WrongArity(name string) resp.Value {
	return resp.Error("ERR wrong number of arguments for '" + name + "' command")
}

// maxKeywordLen exceeds the length of every command name and option.
const maxKeywordLen = 32

// Keyword returns a command name or an option in lower case. It truncates a long argument.
func Keyword(arg []byte) string { return string(appendKeyword(make([]byte, 0, maxKeywordLen), arg)) }

func appendKeyword(dst, arg []byte) []byte {
	for _, c := range arg[:min(len(arg), maxKeywordLen)] {
		if 'A' <= c && c <= 'Z' {
			c += 'a' - 'A'
		}
		dst = append(dst, c)
	}
	return dst
}

// ParseInt parses a 64-bit integer as Redis does: without a plus sign, spaces or leading zeros.
func ParseInt(b []byte) (int64, bool) {
	if len(b) == 0 || len(b) > len("-9223372036854775808") {
		return 0, false
	}
	hasLeadingZero := len(b) > 1 && (b[0] == '0' || string(b[:2]) == "-0")
	if b[0] == '+' || hasLeadingZero {
		return 0, false
	}
	n, err := strconv.ParseInt(string(b), 10, 64)
	return n, err == nil
}
