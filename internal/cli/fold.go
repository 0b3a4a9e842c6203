package cli

import (
	"strings"
	"unicode/utf8"
)

// columns is how wide a terminal is at least.
const columns = 80

// fold breaks lines that are too long for a terminal at spaces. What follows a break begins
// with indent. What stands in single quotes is to be copied, and stays in one piece.
func fold(text, indent string) string { return foldTo(text, indent, columns) }

// foldTo is fold for so many columns.
func foldTo(text, indent string, columns int) string {
	lines := strings.Split(text, "\n")
	for i, line := range lines {
		if utf8.RuneCountInString(line) > columns {
			lines[i] = foldLine(line, indent, columns)
		}
	}
	return strings.Join(lines, "\n")
}

func foldLine(line, indent string, columns int) string {
	var b strings.Builder
	wide := 0
	for i, word := range words(line) {
		n := utf8.RuneCountInString(word)
		switch {
		case i == 0:
		case wide+1+n > columns:
			b.WriteString("\n" + indent)
			wide = len(indent)
		default:
			b.WriteByte(' ')
			wide++
		}
		b.WriteString(word)
		wide += n
	}
	return b.String()
}

// words are the parts of a line between which it may be broken. The spaces that it begins
// with, or that follow each other, stay as they are.
func words(line string) (out []string) {
	quoted := false
	for part := range strings.SplitSeq(line, " ") {
		if last := len(out) - 1; quoted || last >= 0 && strings.Trim(out[last], " ") == "" || last >= 0 && part == "" {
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
