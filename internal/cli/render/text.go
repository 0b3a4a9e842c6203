package render

import (
	"cmp"
	"strings"
	"unicode/utf8"

	"github.com/clipperhouse/displaywidth"
)

// Columns is the minimum width of a terminal.
const Columns = 80

// Wrap breaks lines that are longer than Columns at spaces, and starts continuation lines with
// indent. Text in single quotes is a command to copy, so Wrap never breaks it.
func Wrap(text, indent string) string { return WrapTo(text, indent, Columns) }

// WrapTo is Wrap for a given width.
func WrapTo(text, indent string, columns int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if utf8.RuneCountInString(line) > columns {
			lines[i] = wrapLine(line, indent, columns)
		}
	}
	return strings.Join(lines, "\n")
}

func wrapLine(line, indent string, columns int) string {
	var b strings.Builder
	width := 0
	for i, word := range splitWords(line) {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
		case width+1+n > columns:
			b.WriteString("\n" + indent)
			width = len(indent)
		default:
			b.WriteByte(' ')
			width++
		}
		b.WriteString(word)
		width += n
	}
	return b.String()
}

// splitWords splits a line at the points where it may be broken. It preserves leading and repeated
// spaces.
func splitWords(line string) (out []string) {
	quoted := false
	for part := range strings.SplitSeq(line, " ") {
		last := len(out) - 1
		// A repeated space yields an empty part, and leading spaces yield a blank first word.
		continuesSpaces := last >= 0 && (part == "" || strings.Trim(out[last], " ") == "")
		if quoted || continuesSpaces {
			out[last] += " " + part
		} else {
			out = append(out, part)
		}
		if strings.HasPrefix(part, "'") {
			quoted = true
		}
		if strings.HasSuffix(strings.TrimRight(part, ".,:;)"), "'") {
			quoted = false
		}
	}
	return out
}

// Width returns the number of terminal columns that text occupies.
func Width(text string) int { return displaywidth.String(text) }

// Truncate shortens text to width columns, ending it with an ellipsis.
func Truncate(text string, width int) string { return displaywidth.TruncateString(text, width, "…") }

// OrDash returns s, or "-" if s is empty.
func OrDash(s string) string {
	return cmp.Or(s, "-")
}

// HiddenKey is shown in place of a key that the user may not read.
const HiddenKey = "(hidden: requires read permission)"
