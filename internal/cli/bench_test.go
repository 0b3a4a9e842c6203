package cli

import (
	"bufio"
	"bytes"
	"encoding/json"
	"net"
	"strings"
	"testing"

	"unkai/internal/cli/command"
)

// startFixedReplyServer starts a server that sends reply for every line, and returns its address.
func startFixedReplyServer(t *testing.T, reply string) string {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer func() { _ = c.Close() }()
				for lines := bufio.NewScanner(c); lines.Scan(); {
					if _, err := c.Write([]byte(reply)); err != nil {
						return
					}
				}
			}()
		}
	}()
	return l.Addr().String()
}

// runBench runs `unkai bench` with args.
func runBench(t *testing.T, args ...string) (out string, err error) {
	t.Helper()
	var b bytes.Buffer
	c := findCommand(&command.App{Env: fakeEnv(nil), Out: &b, Err: &b}, "bench")
	c.SilenceErrors, c.SilenceUsage = true, true
	c.SetArgs(args)
	err = c.ExecuteContext(t.Context())
	return b.String(), err
}

func TestBench(t *testing.T) {
	args := []string{"--endpoint", startFixedReplyServer(t, "END\r\n"), "--connections", "3", "--operations", "300", "--reads", "100", "--preload=false"}
	out, err := runBench(t, args...)
	if err != nil || !strings.Contains(out, "300 operations in ") || !strings.Contains(out, "300 gets (300 misses)") {
		t.Fatalf("%v: %s", err, out)
	}
	out, err = runBench(t, append(args, "--keep", "--json")...)
	if err != nil {
		t.Fatal(err)
	}
	var report map[string]any
	if err := json.Unmarshal([]byte(out), &report); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	// Scripts depend on these keys.
	for _, name := range []string{"loop", "operations", "operations_per_second", "misses", "errors", "errors_by_text",
		"wrong_values", "unsent", "seconds", "latency_us", "client_cpu_us_per_operation"} {
		if _, ok := report[name]; !ok {
			t.Errorf("the report has no %s:\n%s", name, out)
		}
	}
	all, _ := report["latency_us"].(map[string]any)["all"].(map[string]any)
	for _, name := range []string{"count", "min", "mean", "p50", "p90", "p95", "p99", "p99_9", "p99_99", "max"} {
		if _, ok := all[name]; !ok {
			t.Errorf("latency has no %s:\n%s", name, out)
		}
	}
}

func TestBenchWarnsThatNoKeysAreLeftToRead(t *testing.T) {
	args := []string{"--endpoint", startFixedReplyServer(t, "END\r\n"), "--connections=1", "--operations=1", "--reads=100", "--preload=false"}
	for keep, warns := range map[string]bool{"--keep=false": true, "--keep": false} {
		if out, err := runBench(t, append(args, keep)...); err != nil || strings.Contains(out, "--keep in both runs") != warns {
			t.Errorf("%s: %v: %s", keep, err, out)
		}
	}
}

func TestBenchFailsWhenTheServerDoes(t *testing.T) {
	out, err := runBench(t, "--endpoint", startFixedReplyServer(t, "SERVER_ERROR out of order\r\n"),
		"--connections", "2", "--operations", "20", "--reads", "100", "--preload=false")
	if err == nil || err.Error() != "the benchmark had errors" ||
		!strings.Contains(out, "SERVER_ERROR out of order") || !strings.Contains(out, "nothing was measured") {
		t.Fatalf("%v: %s", err, out)
	}
}

func TestBenchRejectsInvalidFlags(t *testing.T) {
	for _, c := range []struct{ args, want string }{
		{"--value-size 10-5", `"10-5": must be a number of bytes, or MIN-MAX`},
		{"--value-size big", "must be a number of bytes"},
		{"--connections 0", "connections is 0"},
		{"--protocol binary", "must be text or meta"},
		{"--duration 0s", "a duration or a number of operations is required"},
		{"compare --engine tape", `engine "tape" is neither memory nor disk`},
		{"compare --scenario nothing", `unknown scenario "nothing"`},
		{"compare --quick --rounds 3", "none of the others can be"},
	} {
		if _, err := runBench(t, strings.Fields(c.args)...); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.args, err, c.want)
		}
	}
}
