package cli

import (
	"strings"
	"testing"
	"unicode/utf8"

	"unkai/internal/cli/render"
	"unkai/internal/test/testenv"
)

func TestVerifyNamespaceRejectsStrongKeys(t *testing.T) {
	at := serveRoute(t, "/v1/namespaces", 200, `{"n":3,"namespaces":[{"prefix":"","regime":"strong"},{"prefix":"cart:","regime":"always writable"},{"prefix":"cart:paid:","regime":"strong"}]}`)
	for _, prefix := range []string{"stock:", "car", "cart:paid:7"} {
		s := newTestApp()
		if code := s.run("verify", "--namespace", prefix, "--http", at); code != 2 {
			t.Errorf("%s: exit code %d", prefix, code)
		}
		checkContains(t, prefix, s.err.String(), "keys that start with "+prefix+" are strong", "'unkai namespace set "+prefix+" --r 1 --w 1'")
		for line := range strings.SplitSeq(s.err.String(), "\n") {
			if n := utf8.RuneCountInString(line); n > render.Columns {
				t.Errorf("%d columns: %s", n, line)
			}
		}
	}
	s := newTestApp()
	if code := s.run("verify", "--namespace", "", "--http", at); code != 2 {
		t.Errorf("all other keys: exit code %d", code)
	}
	checkContains(t, "all other keys", s.err.String(), "keys without a namespace are strong")
}

func TestVerifyRejectsInvalidFlags(t *testing.T) {
	for _, args := range [][]string{{"verify", "--clients", "0"}, {"verify", "--duration", "0s"}, {"verify", "x"}} {
		if code := newTestApp().run(args...); code != 2 {
			t.Errorf("%v: exit code %d", args, code)
		}
	}
	s := newTestApp()
	if code := s.run("verify", "--endpoints", testenv.RefusingAddr(t), "--duration", "50ms"); code != 1 {
		t.Errorf("unreachable endpoint: exit code %d", code)
	}
	checkContains(t, "stderr", s.err.String(), "no operation completed")
}
