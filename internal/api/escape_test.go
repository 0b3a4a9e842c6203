package api

import "testing"

func TestEscapeControls(t *testing.T) {
	for text, want := range map[string]string{
		"plain\tS\u00e3o \ufffd\n": "plain\tS\u00e3o \ufffd\n",
		"a\x1b[2J\rb":              `a\u001b[2J\u000db`,
		"\u009b2J\x7f":             `\u009b2J\u007f`,
		"x\u202ey\u2028":           `x\u202ey\u2028`,
		"\x9b\xff!":                `\x9b\xff!`,
	} {
		if got := EscapeControls(text); got != want {
			t.Errorf("EscapeControls(%q) = %q, want %q", text, got, want)
		}
	}
}
