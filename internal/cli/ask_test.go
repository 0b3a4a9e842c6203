package cli

import (
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"unicode/utf8"
)

// Every command that asks a node says what to do when none answers, in lines that a terminal
// has room for; and what is wrong when somebody else does.
func TestNobodyAnswers(t *testing.T) {
	closed := httptest.NewServer(http.NotFoundHandler())
	closed.Close()
	none := strings.TrimPrefix(closed.URL, "http://")
	for _, args := range []string{
		"status", "nodes", "jobs", "jobs --wait", "repair", "locate k", "explain k", "keys k", "keys --count", "plan detach a", "attach a --yes", "detach a", "replace a b --yes --json",
		"weigh a 2 --wait", "rezone a z", "rebalance", "job pause", "job resume 3", "job cancel", "job throttle 0", "auto-replace 30m",
	} {
		s := newStage()
		if code := s.run(append(strings.Fields(args), "--http", none)...); code != 1 || s.out.String() != "" {
			t.Errorf("%s: exit code %d: %s", args, code, s.out.String())
		}
		has(t, args, s.err.String(), "no node is listening at "+none+" (connection refused): start one with 'unkai serve --http "+none+"'")
		for line := range strings.SplitSeq(s.err.String(), "\n") {
			if n := utf8.RuneCountInString(line); n > columns {
				t.Errorf("%s: %d columns: %s", args, n, line)
			}
		}
	}
	for _, args := range []string{"verify --endpoints", "bench --endpoint"} {
		s := newStage()
		if code := s.run(append(strings.Fields(args), none)...); code != 1 {
			t.Errorf("%s: exit code %d", args, code)
		}
		has(t, args, s.err.String(), "Start a node with 'unkai serve'")
	}
	s := newStage()
	if code := s.run("import", "memcached", none); code != 1 || strings.Contains(s.err.String(), "serve") {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	has(t, "import memcached", s.err.String(), "no memcached is listening at "+none+" (connection refused)")
	for does, answer := range map[string]func(net.Conn) error{
		"hang up":   func(c net.Conn) error { return c.Close() },
		"memcached": func(c net.Conn) error { _, err := c.Write([]byte("ERROR\r\n")); return errors.Join(err, c.Close()) },
	} {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = l.Close() })
		go func() {
			for {
				c, err := l.Accept()
				if err != nil {
					return // the test has ended
				}
				if err := answer(c); err != nil {
					t.Error(err)
				}
			}
		}()
		s := newStage()
		if code := s.run("status", "--http", l.Addr().String()); code != 1 {
			t.Errorf("%s: exit code %d", does, code)
		}
		has(t, does, s.err.String(), "pass a node's --http address, not its --listen or --peer address")
	}
}
