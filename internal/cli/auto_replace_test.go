package cli

import (
	"strings"
	"testing"
)

func TestAutoReplaceCommand(t *testing.T) {
	for args, test := range map[string]struct {
		code       int
		sent, want string
	}{
		"30m":      {0, `"do":"auto-replace","throttle":0,"auto_replace_seconds":1800}`, "dead nodes: after 1m30s"},
		"1s":       {0, `"do":"auto-replace","throttle":0,"auto_replace_seconds":1}`, "dead nodes: after 1m30s\n1s is below the minimum"},
		"off":      {0, `"do":"auto-replace","throttle":0,"auto_replace_seconds":0}`, "dead nodes: after 1m30s"},
		"for ever": {2, "", "invalid duration"},
		"":         {2, "", "usage: 'unkai auto-replace DURATION|off'"},
	} {
		f := startFakeNode(t, func(string, string, int) (int, string) { return 200, `{"epoch":3,"auto_replace_seconds":90}` })
		s := newTestApp()
		words := []string{"auto-replace", "--http", f.address}
		if args != "" {
			words = append(words, args)
		}
		code := s.run(words...)
		if code != test.code || test.sent != "" && (len(f.sent) != 1 || !strings.Contains(f.sent[0], test.sent)) {
			t.Errorf("%s: %d %q", args, code, f.sent)
		}
		checkContains(t, args, s.out.String()+s.err.String(), test.want)
	}
}
