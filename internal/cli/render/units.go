package render

import (
	"fmt"
	"strings"
	"time"
)

// Plural formats a count of a noun whose plural ends in s.
func Plural(n int, label string) string {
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

// Duration formats seconds with a precision that suits their magnitude.
func Duration(seconds float64) string {
	d := time.Duration(min(seconds, 1e9) * float64(time.Second)) // Cap at about 30 years, to avoid overflow
	switch {
	case d >= time.Hour:
		return d.Round(time.Minute).String()
	case d >= time.Second:
		return d.Round(time.Second).String()
	}
	return d.Round(time.Millisecond).String()
}

// ProgressBar formats a fraction from 0 to 1 as a bar and a percentage.
func ProgressBar(done float64) string {
	const width = 30
	full := min(int(done*width), width)
	return fmt.Sprintf("[%s%s] %3.0f %%", strings.Repeat("█", full), strings.Repeat("░", width-full), 100*done)
}
