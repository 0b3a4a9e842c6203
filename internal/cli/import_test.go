package cli

import (
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"unkai/internal/cli/bulkcmd"
	"unkai/internal/test/testenv"
)

// runImport runs an import with --json, checks its exit code, and returns its summary.
func runImport(t *testing.T, code int, in string, args ...string) (a bulkcmd.ImportSummary, s *testApp) {
	t.Helper()
	s = newTestApp()
	s.in = in
	s.mustRun(t, code, append([]string{"import"}, append(args, "--json")...)...)
	if err := json.Unmarshal([]byte(s.out.String()), &a); err != nil {
		t.Fatal(err)
	}
	return a, s
}

func TestImportJSON(t *testing.T) {
	at := startNode(t).ClientAddr().String()
	if got := sendMemcached(t, at, "set b 0 0 3\r\nnew", "STORED"); got != "STORED\r\n" {
		t.Fatal(got)
	}
	path := filepath.Join(t.TempDir(), "keys.jsonl")
	if err := os.WriteFile(path, []byte("\ufeff"+`{"key":"a","value":"1","flags":7}`+"\r\n"+`{"key":"b","value":"old"}`+"\r\nc,3\r\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	const more = `{"key":"d e","value_base64":"/w==","expires":"2090-01-01T00:00:00Z"}`
	a, s := runImport(t, exitFailed, more, "json", path, "-", "--endpoint", at)
	if a.Stored != 2 || a.Existing != 1 || a.InvalidLines != 1 {
		t.Errorf("%+v", a)
	}
	checkContains(t, "stderr", s.err.String(), path+": line 3: expected an object", "some data was not imported")
	printed := newTestApp()
	printed.in = more
	if code := printed.run("import", "json", path, "-", "--print"); code != exitFailed || strings.Count(printed.out.String(), "\n") != 3 {
		t.Errorf("--print exited with %d after:\n%s", code, printed.out.String())
	}
	checkContains(t, "stderr of --print", printed.err.String(), path+": line 3: expected an object", "some data was not imported")
	if got := sendMemcached(t, at, "get a b c\r\nmg ZCBl b f v\r\nmn", "MN"); got != "VALUE a 7 1\r\n1\r\nVALUE b 0 3\r\nnew\r\nEND\r\nVA 1 f0\r\n\xff\r\nMN\r\n" {
		t.Errorf("%q", got)
	}
	if a, _ := runImport(t, exitOK, more+"\n"+`{"key":"b","value":"old"}`, "json", "-", "--endpoint", at, "--overwrite"); a.Stored != 2 {
		t.Errorf("%+v", a)
	}
	if got := sendMemcached(t, at, "get b", "END"); !strings.Contains(got, "old") {
		t.Errorf("%q", got)
	}
}

func TestImportKumofs(t *testing.T) {
	at := startNode(t).ClientAddr().String()
	files, err := filepath.Glob("../tools/migrate/kumofs/testdata/server*.tch")
	if err != nil || len(files) != 3 {
		t.Fatal(files, err)
	}
	a, _ := runImport(t, exitOK, "", append([]string{"kumofs", "--flags", "--expire", "--endpoint", at}, files...)...)
	if a.Stored != 27 || a.Deleted != 9 || a.Superseded == 0 {
		t.Errorf("%+v", a)
	}
	if got := sendMemcached(t, at, "get key:2 key:3", "END"); got != "VALUE key:2 2 25\r\nvalue of 2 xxxxxxxxxxxxxx\r\nEND\r\n" {
		t.Errorf("%q", got)
	}
	s := newTestApp()
	if code := s.run("import", "kumofs", "--flags", "--expire", "--print", files[0]); code != exitOK {
		t.Error(s.err.String())
	}
	checkContains(t, "stdout", s.out.String(), `{"key":"key:2","value":"value of 2 xxxxxxxxxxxxxx","flags":2,"expires":"2096-10-02T07:06:42Z"}`+"\n")
}

func TestImportMemcached(t *testing.T) {
	path := testenv.RequireProgram(t, "memcached", "memcached")
	const n = 1000
	old := startMemcached(t, path)
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "set k%d %d %d 5 noreply\r\nv%04d\r\n", i, i, i%2*1000, i)
	}
	sendMemcached(t, old, b.String()+"ms ZCBl 3 b F7\r\nx\r\n\r\nset k%20 0 0 1\r\ny\r\nmn", "MN")
	at := startNode(t).ClientAddr().String()
	sendMemcached(t, at, "set k1 0 0 3\r\nnew", "STORED")
	a, _ := runImport(t, exitFailed, "", "memcached", old, "--endpoint", at, "--yes")
	if a.Stored != n+1 || a.Existing != 1 || a.Different != 1 || a.Missing != 0 {
		t.Errorf("%+v", a)
	}
	got := sendMemcached(t, at, "get k1 k998\r\nmg ZCBl b f t v\r\nmg k%20 v\r\nmg k999 v f\r\nmn", "MN")
	if want := "VALUE k1 0 3\r\nnew\r\nVALUE k998 998 5\r\nv0998\r\nEND\r\nVA 3 f7 t-1\r\nx\r\n\r\nVA 1\r\ny\r\nVA 5 f999\r\nv0999\r\nMN\r\n"; got != want {
		t.Errorf("%q\nwant %q", got, want)
	}
	var left int
	if _, err := fmt.Sscanf(sendMemcached(t, at, "mg k999 t\r\nmn", "MN"), "HD t%d", &left); err != nil || left < 1 || left > 1001 {
		t.Errorf("k999 expires in %d s, %v", left, err)
	}
	s := newTestApp()
	if code := s.run("import", "memcached", at, "--endpoint", at); code != exitUsage {
		t.Errorf("exit code %d: %s", code, s.err.String())
	}
}

// startMemcached starts memcached on a port that it chooses and reports in a file.
func startMemcached(t *testing.T, path string) (address string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "ports")
	cmd := exec.Command(path, "-l", "127.0.0.1", "-p", "-1", "-U", "0", "-u", "root")
	cmd.Env = append(os.Environ(), "MEMCACHED_PORT_FILENAME="+file)
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	ended := make(chan struct{})
	go func() { _ = cmd.Wait(); close(ended) }() // The cleanup kills it
	t.Cleanup(func() { _ = cmd.Process.Kill(); <-ended })
	for {
		text, err := os.ReadFile(file)
		if _, port, found := strings.Cut(strings.TrimSpace(string(text)), "TCP INET: "); err == nil && found {
			return "127.0.0.1:" + port
		}
		select {
		case <-ended:
			t.Fatal("memcached has ended")
		case <-time.After(10 * time.Millisecond):
		}
	}
}

func TestImportKumofsNamesTheCause(t *testing.T) {
	at := startNode(t).ClientAddr().String()
	for _, test := range []struct {
		args    string
		code    int
		message string
	}{
		{"not-kumofs.tch", exitFailed, "not a kumofs file"},
		{"kumofs-truncated.tch --flags", exitFailed, "truncated"},
		{"kumofs-flags-only.tch --expire", exitFailed, "--expire"},
		{"kumofs-flags-only.tch --flags --expire", exitFailed, "--expire"},
		{"kumofs-flags-only.tch --flags --key-prefix wrong:", exitFailed, "--key-prefix"},
		{"kumofs-flags-only.tch --flags=false --expire=false", exitOK, ""},
		{"kumofs-flags-only.tch --flags", exitOK, ""},
	} {
		for _, mode := range []string{"--print", "--overwrite --endpoint=" + at} {
			s := newTestApp()
			if code := s.run(strings.Fields("import kumofs " + mode + " ../../internal/tools/migrate/kumofs/testdata/" + test.args)...); code != test.code {
				t.Errorf("%s %s: exit code %d, want %d: %s", test.args, mode, code, test.code, s.err.String())
			}
			checkContains(t, test.args, strings.Join(strings.Fields(s.err.String()), " "), test.message)
		}
	}
}

func TestImportKumofsRefusesAMissingOption(t *testing.T) {
	n := startNode(t)
	args := []string{"import", "kumofs", "../tools/migrate/kumofs/testdata/kumofs-flags-only.tch"}
	checkContains(t, "preview", runExpecting(t, exitOK, append(args, "--print")...), "binary data")
	checkContains(t, "refusal", runExpecting(t, exitUsage, append(args, endpointFlag(n))...), "binary data",
		"--expire=false")
	if got := runExpecting(t, exitOK, "export", httpFlag(n)); got != "" {
		t.Errorf("the import has stored %s", got)
	}
}

func TestImportKeepsDistantExpiry(t *testing.T) {
	n := startNode(t)
	const line = `{"key":"far","value":"x","expires":"2150-01-01T00:00:00Z"}` + "\n"
	runImport(t, exitOK, line, "json", "-", "--endpoint", n.ClientAddr().String())
	if got := sortedOutput(t, "export", httpFlag(n)); got[0]+"\n" != line {
		t.Errorf("got %q", got)
	}
}

func TestImportFailsWhenSiblingsAreDropped(t *testing.T) {
	a, s := runImport(t, exitFailed, `{"key":"k","value":"a","siblings":[{"value":"b"}]}`, "json", "-", "--endpoint", startNode(t).ClientAddr().String())
	if a.WithoutSiblings != 1 {
		t.Errorf("%+v", a)
	}
	checkContains(t, "stderr", s.err.String(), "siblings")
}
