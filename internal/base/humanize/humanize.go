// Package humanize formats sizes, counts and untrusted text for messages.
package humanize

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Printable returns s, quoted if it contains invalid UTF-8 or unprintable characters.
func Printable(s string) string {
	if utf8.ValidString(s) && !strings.ContainsFunc(s, func(r rune) bool { return !unicode.IsPrint(r) }) {
		return s
	}
	return strconv.Quote(s)
}

// Plural formats a count of a noun whose plural ends in s.
func Plural[N int | int64](n N, label string) string {
	if n == 1 {
		return "1 " + label
	}
	return fmt.Sprintf("%d %ss", n, label)
}

// Bytes formats a size with a binary unit, such as 1.5 KiB.
func Bytes(n int64) string {
	if n < 1024 {
		return fmt.Sprintf("%d B", n)
	}
	x, units := float64(n)/1024, "KMGTPE"
	for x >= 1024 {
		x, units = x/1024, units[1:]
	}
	return fmt.Sprintf("%.1f %ciB", x, units[0])
}

// ExactBytes formats a size in the largest unit that divides it, as a flag accepts it.
func ExactBytes(n int64) string {
	unit := ""
	for _, u := range "KMGT" {
		if n == 0 || n%1024 != 0 {
			break
		}
		n, unit = n/1024, string(u)+"iB"
	}
	return strconv.FormatInt(n, 10) + unit
}

// ExactSeconds formats a duration in the largest unit that divides it.
func ExactSeconds(seconds int64) string {
	for i, unit := range []int64{24 * 3600, 3600, 60} {
		if seconds%unit == 0 {
			return fmt.Sprintf("%d%c", seconds/unit, "dhm"[i])
		}
	}
	return fmt.Sprintf("%ds", seconds)
}

// ShortList joins the first three items and counts the rest.
func ShortList(all []string) string {
	const most = 3
	if len(all) <= most {
		return strings.Join(all, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(all[:most], ", "), len(all)-most)
}

// ReplaceUnprintable replaces the characters that a terminal or a log would interpret.
func ReplaceUnprintable(text string) string {
	return strings.Map(func(r rune) rune {
		if unicode.IsPrint(r) {
			return r
		}
		return unicode.ReplacementChar
	}, text)
}

// KeySample counts keys, and keeps the first ones as examples for a message.
type KeySample struct {
	Count    int64
	Examples []string
}

// Add counts a key, and keeps it if there are fewer than maxExamples.
func (s *KeySample) Add(key []byte, maxExamples int) {
	s.Count++
	if len(s.Examples) < maxExamples {
		s.Examples = append(s.Examples, string(key))
	}
}
