package cli

import (
	"errors"
	"net"
	"strings"
	"testing"
	"unicode/utf8"

	"unkai/internal/cli/render"
	"unkai/internal/connect/adminclient"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// Every command gives advice, wrapped for a terminal, if no node responds or the server is not a
// node.
func TestUnreachableNodeErrorsGiveAdvice(t *testing.T) {
	testenv.SkipIfShort(t)
	closedAddr := testenv.RefusingAddr(t)
	for _, args := range []string{
		"status", "nodes", "jobs", "jobs --wait", "repair", "locate k", "explain k", "keys k", "keys --count", "plan detach a", "attach a --yes", "detach a", "replace a b --yes --json",
		"weigh a 2 --wait", "rezone a z", "rebalance", "job pause", "job resume 3", "job cancel", "job throttle 0", "auto-replace 30m",
	} {
		s := newTestApp()
		if code := s.run(append(strings.Fields(args), "--http", closedAddr)...); code != 1 || s.out.String() != "" {
			t.Errorf("%s: exit code %d: %s", args, code, s.out.String())
		}
		checkContains(t, args, s.err.String(), "no node is listening at "+closedAddr+" (connection refused): start one with 'unkai serve --http "+closedAddr+"'")
		for line := range strings.SplitSeq(s.err.String(), "\n") {
			if n := utf8.RuneCountInString(line); n > render.Columns {
				t.Errorf("%s: %d columns: %s", args, n, line)
			}
		}
	}
	for _, args := range []string{"verify --endpoints", "bench --endpoint"} {
		s := newTestApp()
		if code := s.run(append(strings.Fields(args), closedAddr)...); code != 1 {
			t.Errorf("%s: exit code %d", args, code)
		}
		checkContains(t, args, s.err.String(), "Start a node with 'unkai serve'")
	}
	s := newTestApp()
	if code := s.run("import", "memcached", closedAddr); code != 1 || strings.Contains(s.err.String(), "serve") {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
	checkContains(t, "import memcached", s.err.String(), "no memcached is listening at "+closedAddr+" (connection refused)")
	for behavior, respond := range map[string]func(net.Conn) error{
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
					return // The test has closed the listener
				}
				if err := respond(c); err != nil {
					t.Error(err)
				}
			}
		}()
		s := newTestApp()
		if code := s.run("status", "--http", l.Addr().String()); code != 1 {
			t.Errorf("%s: exit code %d", behavior, code)
		}
		checkContains(t, behavior, s.err.String(), "pass a node's --http address, not its --listen or --peer address")
	}
}

func TestAdminClientKnowsTheDefaultAddress(t *testing.T) {
	if want := node.DefaultConfig().HTTP; adminclient.DefaultAddress != want {
		t.Errorf("DefaultAddress is %s, want %s", adminclient.DefaultAddress, want)
	}
}
