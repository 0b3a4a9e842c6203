package migration

import (
	"errors"
	"fmt"
	"maps"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/redistest"
	"unkai/internal/test/testenv"
)

func TestMain(m *testing.M) { harness.Main(m) }

// source is a Redis or Valkey that keeps its address and directory across restarts.
type source struct {
	*redistest.Client
	addr    string
	command []string
	process *harness.Process
}

func startRedis(t *testing.T, args ...string) *source {
	return startSource(t, testenv.RequireProgram(t, "redis-server", "redis-server"), args...)
}

func startSource(t *testing.T, program string, args ...string) *source {
	s := &source{addr: harness.FreeAddr(t)}
	host, port, _ := net.SplitHostPort(s.addr)
	s.command = append([]string{program, "--bind", host, "--port", port, "--save", "", "--dir", t.TempDir(),
		"--repl-diskless-sync", "no"}, args...)
	s.start(t)
	return s
}

func (s *source) start(t *testing.T) {
	s.process = harness.StartProcess(t, "source", s.command[0], s.command[1:]...)
	awaitReply(t, s.addr, "PING", "+PONG")
	s.Client = redistest.Dial(t, s.addr)
}

// forEachSource runs a test against Redis and Valkey.
func forEachSource(t *testing.T, test func(t *testing.T, program string)) {
	t.Run("redis", func(t *testing.T) { test(t, testenv.RequireProgram(t, "redis-server", "redis-server")) })
	t.Run("valkey", func(t *testing.T) {
		harness.RequireFullTier(t) // Only that tier installs Valkey
		test(t, harness.RequireCondaProgram(t, "valkey-server"))
	})
}

// target is a standalone node with a Redis port.
type target struct {
	*redistest.Client
	config harness.ServerConfig
	node   *harness.Process
	addr   string
}

func startTarget(t *testing.T) *target {
	n := &target{addr: harness.FreeAddr(t)}
	n.config = harness.NewServerConfig(t, "disk", "--redis", n.addr, harness.LongTimeoutFlag)
	n.start(t)
	return n
}

func (n *target) start(t *testing.T) {
	n.node = n.config.Start(t)
	n.Client = redistest.Dial(t, n.addr)
}

// run runs a command against the node, checks its exit code and output, and returns that on one line.
func (n *target) run(t *testing.T, code int, command string, phrases ...string) string {
	t.Helper()
	out := harness.RunProgram(t, code, harness.BinaryPath(t),
		append(strings.Fields(command), "--http", n.node.HTTPAddr)...)
	expectPhrases(t, out, phrases...)
	return out
}

func expectPhrases(t *testing.T, output string, phrases ...string) {
	t.Helper()
	for _, phrase := range phrases {
		if !strings.Contains(strings.Join(strings.Fields(output), " "), phrase) {
			t.Errorf("the output lacks %q:\n%s", phrase, output)
		}
	}
}

func awaitReply(t *testing.T, addr, request, want string) {
	t.Helper()
	harness.Eventually(t, request+" returns "+want, func() error {
		if got := harness.QueryOnce(t, addr, strings.Fields(request)...); got != want {
			return errors.New(got)
		}
		return nil
	})
}

// follower is a running 'unkai import redis --follow'.
type follower struct{ *harness.Process }

func startFollower(t *testing.T, from string, to *target, flags ...string) follower {
	args := append([]string{"import", "redis", from, "--follow", "--endpoint", to.node.Addr}, flags...)
	return follower{harness.StartProcess(t, "follower", harness.BinaryPath(t), args...)}
}

func (f follower) await(t *testing.T, phrase string) follower {
	t.Helper()
	harness.Eventually(t, "the follower prints "+phrase, func() error {
		hasExited := f.HasExited()
		if strings.Contains(strings.Join(strings.Fields(f.Output.String()), " "), phrase) {
			return nil
		}
		if hasExited {
			t.Fatalf("the follower has exited without %q:\n%s", phrase, f.Output)
		}
		return harness.ErrNotYet
	})
	return f
}

func (f follower) expectExit(t *testing.T, code int, phrases ...string) {
	t.Helper()
	if got := f.AwaitExit(t); got != code {
		t.Fatalf("exit code %d, want %d:\n%s", got, code, f.Output)
	}
	expectPhrases(t, f.Output.String(), phrases...)
	if canSwitch := strings.Contains(f.Output.String(), "can switch"); canSwitch != (code == 0) {
		t.Errorf("exit code %d with:\n%s", code, f.Output)
	}
}

func (f follower) cutOver(t *testing.T, code int, phrases ...string) {
	t.Helper()
	f.SendSignal(t, syscall.SIGTERM)
	f.expectExit(t, code, phrases...)
}

var bulkString = regexp.MustCompile(`\$("(?:[^"\\]|\\.)*")`)

func parseStrings(reply string) (all []string) {
	for _, match := range bulkString.FindAllStringSubmatch(reply, -1) {
		s, _ := strconv.Unquote(match[1]) // redistest has quoted it
		all = append(all, s)
	}
	return all
}

// readAll returns the type, expiration time and value of every key in the databases that the tests use.
func readAll(t *testing.T, addr string) map[string]string {
	reads := map[string][]string{
		"+string": {"GET"}, "+hash": {"HGETALL"}, "+list": {"LRANGE", "0", "-1"}, "+set": {"SMEMBERS"},
		"+zset": {"ZRANGE", "0", "-1", "WITHSCORES"}, "+none": {"GET"},
	}
	all, c := map[string]string{}, redistest.Dial(t, addr)
	for _, db := range []string{"0", "1", "2", "3"} {
		c.Want("SELECT "+db, "+OK")
		for keys := range slices.Chunk(parseStrings(c.Do("KEYS", "*")), 200) {
			var requests [][]string
			for _, key := range keys {
				requests = append(requests, []string{"TYPE", key})
			}
			kinds := c.Pipeline(requests...)
			requests = nil
			for i, key := range keys {
				requests = append(requests, slices.Insert(slices.Clone(reads[kinds[i]]), 1, key),
					[]string{"PEXPIRETIME", key})
			}
			replies := c.Pipeline(requests...)
			for i, key := range keys {
				all[db+" "+key] = fmt.Sprintf("%s %s %q", kinds[i], replies[2*i+1], normalize(kinds[i], replies[2*i]))
			}
		}
	}
	return all
}

// normalize sorts the members of a hash or set.
func normalize(kind, reply string) []string {
	members := parseStrings(reply)
	if kind == "+hash" {
		var fields []string
		for pair := range slices.Chunk(members, 2) {
			fields = append(fields, pair[0]+"="+pair[1])
		}
		members = fields
	}
	if kind == "+hash" || kind == "+set" {
		slices.Sort(members)
	}
	return members
}

// expectEqual returns the number of keys.
func expectEqual(t *testing.T, wantAddr, gotAddr string) int {
	t.Helper()
	want, got := readAll(t, wantAddr), readAll(t, gotAddr)
	both := maps.Clone(want)
	maps.Copy(both, got)
	differences := 0
	for key := range both {
		if want[key] != got[key] {
			if differences++; differences <= 5 {
				t.Errorf("%q is %.200s, want %.200s", key, got[key], want[key])
			}
		}
	}
	if differences > 0 {
		t.Fatalf("%d of %d keys differ", differences, len(both))
	}
	return len(want)
}

// readRecipes returns the shell blocks of a section of the manual.
func readRecipes(t *testing.T, page, heading string, replacements ...string) (blocks []string) {
	text, err := os.ReadFile(harness.RepoPath("docs/" + page))
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(text), heading+"\n")
	section, _, _ = strings.Cut(section, "\n##")
	for _, match := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, -1) {
		blocks = append(blocks, strings.NewReplacer(replacements...).Replace(strings.TrimSpace(match[1])))
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no commands under %q", page, heading)
	}
	return blocks
}

// startRecipe runs shell commands in dir. Their "unkai" is the binary under test, and reaches the node.
func startRecipe(t *testing.T, to *target, dir, commands string) *harness.Process {
	program, err := filepath.Abs(harness.BinaryPath(t))
	bin := t.TempDir()
	if err := errors.Join(err, os.Symlink(program, filepath.Join(bin, "unkai"))); err != nil {
		t.Fatal(err)
	}
	cmd := exec.Command(testenv.RequireProgram(t, "bash", "bash"), "-c", commands)
	cmd.Dir, cmd.Env = dir, []string{"PATH=" + bin + ":" + os.Getenv("PATH"), "UNKAI_HTTP=" + to.node.HTTPAddr}
	return harness.StartCommand(t, "recipe", cmd)
}

func runRecipe(t *testing.T, to *target, dir, commands string, code int, phrases ...string) {
	t.Helper()
	p := startRecipe(t, to, dir, commands)
	if got := p.AwaitExit(t); got != code {
		t.Fatalf("%s\nexit code %d, want %d:\n%s", commands, got, code, p.Output)
	}
	expectPhrases(t, p.Output.String(), phrases...)
}
