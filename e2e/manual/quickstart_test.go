package manual

import (
	"bufio"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// TestQuickStart runs the commands of docs/QUICKSTART.md in one shell and compares their output
// with the page. Only the ports differ.
func TestQuickStart(t *testing.T) {
	t.Parallel()
	testenv.RequireProgram(t, "curl", "curl")
	testenv.RequireProgram(t, "redis-cli", "redis-tools")
	if err := exec.Command("/usr/bin/python3", "-c", "import redis").Run(); err != nil {
		testenv.SkipOrFailInCI(t, "the Debian package python3-redis is missing: %v", err)
	}
	text, err := os.ReadFile(harness.RepoPath("docs/QUICKSTART.md"))
	if err != nil {
		t.Fatal(err)
	}
	ports := mapToFreePorts(t, string(text))
	steps := parseConsoleBlocks(ports.Replace(string(text)))
	if len(steps) == 0 {
		t.Fatal("the quick start has no commands")
	}
	dir := t.TempDir()
	sh := startShell(t, dir,
		ports.Replace("UNKAI_LISTEN=127.0.0.1:11211"),
		ports.Replace("UNKAI_PEER=127.0.0.1:11011"),
		ports.Replace("UNKAI_HTTP=127.0.0.1:11080"),
		"UNKAI_REQUEST_TIMEOUT=10s")
	program := regexp.MustCompile("(?s)```python\n(.*?)```").FindStringSubmatch(ports.Replace(string(text)))[1]
	sh.runCommand(t, "hash -p /usr/bin/python3 python3; cat >client.py <<'END'\n"+program+"END")
	for _, step := range steps {
		check := func() error { return step.checkOutput(sh.runCommand(t, step.command)) }
		// Status reports lag behind the cluster. Every other command gets one attempt.
		if strings.HasPrefix(step.command, "unkai status") || strings.HasPrefix(step.command, "unkai nodes") {
			harness.Eventually(t, "the status matches the page", check)
		} else if err := check(); err != nil {
			t.Fatal(err)
		}
	}
	if left, err := os.ReadDir(dir); err != nil || len(left) > 0 {
		t.Errorf("the quick start leaves %v behind (error: %v)", left, err)
	}
}

// mapToFreePorts replaces each port on the page by a free one, and preserves their order.
func mapToFreePorts(t *testing.T, page string) *strings.Replacer {
	t.Helper()
	shown := regexp.MustCompile(`127\.0\.0\.1:\d+`).FindAllString(page, -1)
	slices.Sort(shown)
	shown = slices.Compact(shown)
	free := make([]string, len(shown))
	for i := range free {
		free[i] = harness.FreeAddr(t)
	}
	slices.Sort(free)
	var pairs []string
	for i := range shown {
		pairs = append(pairs, shown[i], free[i])
	}
	return strings.NewReplacer(pairs...)
}

// consoleStep is a command and the output that a page shows for it.
type consoleStep struct{ command, output string }

// parseConsoleBlocks returns the steps of a page. A command starts with "$ " and continues after a
// trailing backslash.
func parseConsoleBlocks(page string) []consoleStep {
	var steps []consoleStep
	for _, block := range regexp.MustCompile("(?s)```console(\n.*?)\n```").FindAllStringSubmatch(page, -1) {
		for _, step := range strings.Split(strings.ReplaceAll(block[1], "\\\n", ""), "\n$ ")[1:] {
			command, output, _ := strings.Cut(step, "\n")
			steps = append(steps, consoleStep{command, output})
		}
	}
	return steps
}

var (
	diskUsage   = regexp.MustCompile(` +\d+%`)
	keyCounts   = regexp.MustCompile(`  (- +-|\d+ +\d+ B) +`)
	redisColumn = regexp.MustCompile(`REDIS +`) // The test's ports have more digits
	addressList = regexp.MustCompile(`127\.0\.0\.1:\d+(, 127\.0\.0\.1:\d+)+`)
)

// normalizeOutput removes what varies between runs: disk usage, key counts that some nodes may not
// have yet, and the order of nodes that are listed by their random IDs.
func normalizeOutput(text string) string {
	text = strings.TrimSpace(strings.ReplaceAll(text, "\r\n", "\n"))
	text = redisColumn.ReplaceAllString(text, "REDIS ")
	text = keyCounts.ReplaceAllString(text, "  N  N  ")
	return addressList.ReplaceAllStringFunc(diskUsage.ReplaceAllString(text, " N%"), func(list string) string {
		return strings.Join(slices.Sorted(strings.SplitSeq(list, ", ")), ", ")
	})
}

// checkOutput compares got with the page. A final "..." on the page matches any further output.
func (s consoleStep) checkOutput(got string) error {
	want, abridged := strings.CutSuffix(normalizeOutput(s.output), "...")
	if got = normalizeOutput(got); got == want || abridged && strings.HasPrefix(got, want) {
		return nil
	}
	return fmt.Errorf("$ %s\n%s\nbut the page shows:\n%s", s.command, got, s.output)
}

// shell is a Bash process that keeps its variables and background jobs between commands.
type shell struct {
	input  io.Writer
	output *os.File
	reader *bufio.Reader
}

// startShell starts Bash in dir, with the binary under test as "unkai".
func startShell(t *testing.T, dir string, env ...string) *shell {
	t.Helper()
	program, err := filepath.Abs(harness.BinaryPath(t))
	if err != nil {
		t.Fatal(err)
	}
	bin := t.TempDir()
	if err := os.Symlink(program, filepath.Join(bin, "unkai")); err != nil {
		t.Fatal(err)
	}
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = w.Close() }()
	cmd := exec.Command(testenv.RequireProgram(t, "bash", "bash"))
	cmd.Dir, cmd.Stdout = dir, w
	cmd.Env = slices.Concat(env, []string{"PATH=" + bin + string(os.PathListSeparator) + os.Getenv("PATH")})
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	input, err := cmd.StdinPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) // the group may have exited
		_ = cmd.Wait()                                      // reports the kill
		_ = r.Close()
	})
	sh := &shell{input: input, output: r, reader: bufio.NewReader(r)}
	// If the test binary dies, Bash reads EOF and must stop its nodes.
	sh.runCommand(t, `trap 'kill -9 $(jobs -p)' EXIT`)
	return sh
}

// runCommand returns the standard output of a command. Standard error is discarded, because Bash
// reports killed jobs there at unpredictable times.
func (s *shell) runCommand(t *testing.T, command string) string {
	t.Helper()
	if err := s.output.SetReadDeadline(time.Now().Add(harness.WaitTimeout)); err != nil {
		t.Fatal(err)
	}
	if _, err := fmt.Fprintf(s.input, "%s\nprintf '\\0'\n", command); err != nil {
		t.Fatalf("$ %s\n%v", command, err)
	}
	out, err := s.reader.ReadString(0)
	if err != nil {
		t.Fatalf("$ %s\n%s\n%v", command, out, err)
	}
	return strings.TrimSuffix(out, "\x00")
}
