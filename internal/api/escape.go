package api

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// IsControl reports whether r can drive a terminal or reorder the text around it.
func IsControl(r rune) bool {
	if unicode.IsControl(r) {
		return true
	}
	return r >= utf8.RuneSelf && unicode.In(r, unicode.Bidi_Control, unicode.Zl, unicode.Zp)
}

// EscapeControls replaces control characters other than newline and tab with \uXXXX, and bytes that are not
// UTF-8 with \xXX. Applied to JSON, it returns equivalent JSON. Keys, usernames and log lines come from
// clients, so text that includes them is escaped before it reaches a terminal.
func EscapeControls(text string) string {
	var out strings.Builder
	done := 0 // text[:done] is in out
	for at, r := range text {
		switch {
		case r >= ' ' && r < 0x7f, r == '\n', r == '\t':
		case IsControl(r):
			fmt.Fprintf(&out, `%s\u%04x`, text[done:at], r)
			done = at + utf8.RuneLen(r)
		case r == utf8.RuneError && !strings.HasPrefix(text[at:], string(utf8.RuneError)):
			fmt.Fprintf(&out, `%s\x%02x`, text[done:at], text[at])
			done = at + 1
		}
	}
	if done == 0 {
		return text
	}
	return out.String() + text[done:]
}
