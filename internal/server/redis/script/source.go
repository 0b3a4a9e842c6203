package script

import (
	"bytes"
	"crypto/sha1"
	"fmt"
	"strconv"
	"strings"
)

// The scanner of gopher-lua's parser differs from that of Lua 5.1. It reserves goto, and rejects some comments,
// spaces and numbers. A script is therefore rewritten first, with the same line numbers.

// gotoAlias is the name that stands for goto in a rewritten script.
type gotoAlias string

// restore returns a name or field as the script has spelled it.
func (a gotoAlias) restore(name string) string {
	if name == string(a) {
		return "goto"
	}
	return name
}

// rewriteSource returns a script that the parser reads as Lua 5.1 reads the original.
func rewriteSource(source []byte) (out []byte, alias gotoAlias) {
	alias = gotoAlias(fmt.Sprintf("goto_%x", sha1.Sum(source))) // No script contains its own digest
	for rest := source; len(rest) > 0; {
		token := rest[:measureToken(rest)]
		rest = rest[len(token):]
		switch {
		case bytes.HasPrefix(token, []byte("--")) && measureLongBracket(token[2:]) == 0,
			token[0] == '\f', token[0] == '\v':
			out = append(out, ' ')
		case string(token) == "goto":
			out = append(out, alias...)
		case isDigit(token[0]) && bytes.ContainsAny(token, "pP"):
			out = appendDecimal(out, token)
		default:
			out = append(out, token...)
		}
	}
	return out, alias
}

// appendDecimal converts a hexadecimal number with an exponent.
func appendDecimal(dst, token []byte) []byte {
	n, ok := parseNumber(string(token))
	switch {
	case !ok:
		return append(dst, token...)
	case !n.isFinite():
		return append(dst, "1e999"...)
	}
	return strconv.AppendFloat(dst, float64(n), 'e', -1, 64)
}

func isNamePart(c byte) bool { return isLetter(c) || isDigit(c) || c == '_' }

// measureToken returns the length of the comment, string or word that starts s, and otherwise 1.
// The parser reports one that is not terminated.
func measureToken(s []byte) int {
	switch {
	case bytes.HasPrefix(s, []byte("--")):
		if n := measureLongBracket(s[2:]); n > 0 {
			return 2 + n
		}
		return measurePrefix(s, func(c byte) bool { return c != '\n' && c != '\r' })
	case s[0] == '"', s[0] == '\'':
		return measureQuoted(s)
	case isNamePart(s[0]):
		return measurePrefix(s, isNamePart)
	}
	return max(measureLongBracket(s), 1)
}

func measurePrefix(s []byte, belongs func(byte) bool) (n int) {
	for n < len(s) && belongs(s[n]) {
		n++
	}
	return n
}

func measureQuoted(s []byte) int {
	for i := 1; i < len(s); i++ {
		switch s[i] {
		case s[0]:
			return i + 1
		case '\\':
			i++
		}
	}
	return len(s)
}

// measureLongBracket returns the length of a text such as [=[ ... ]=], or 0 if s starts with none.
func measureLongBracket(s []byte) int {
	if len(s) == 0 || s[0] != '[' {
		return 0
	}
	level := measurePrefix(s[1:], func(c byte) bool { return c == '=' })
	if !bytes.HasPrefix(s[1+level:], []byte("[")) {
		return 0
	}
	end := "]" + strings.Repeat("=", level) + "]"
	i := bytes.Index(s, []byte(end))
	if i < 0 {
		return len(s)
	}
	return i + len(end)
}
