package render

import (
	"fmt"
	"strings"
	"time"
)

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

// Progress returns text between a bar and an estimate of the time left. done is a fraction. While it is 0, there is no
// estimate, and Progress returns only text.
func Progress(done float64, text string, elapsed time.Duration) string {
	if done == 0 {
		return text
	}
	return fmt.Sprintf("%s  %s, %s left", ProgressBar(done), text, Duration(elapsed.Seconds()*(1-done)/done))
}
