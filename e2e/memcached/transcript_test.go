package memcached

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
)

// A transcript is a session recorded from a real memcached:
//
//	# purpose of the request
//	> set k 0 0 5
//	| hello
//	< STORED
//
// A line with > starts a request, and lines with | continue it. Each is sent with CR LF unless it
// ends in a single backslash. Lines with < are the complete reply. {closed} means that the server
// closes the connection, and the next request uses a new one. See escapeText for other escapes.
//
// Two directories are handwritten and run only against unkai. testdata/newer covers features of
// newer memcached versions. testdata/differs covers intentional differences and gives the reasons.

const closedMarker = "{closed}"

var update = flag.Bool("update", false, "rewrite testdata/*.txt with the replies of memcached")

// transcriptStep is one request of a transcript and its reply.
type transcriptStep struct {
	before []string // Preceding comments and empty lines, verbatim
	line   int      // Line number of the request
	sent   []string
	want   []string
}

func readTranscript(t testing.TB, path string) (steps []transcriptStep, end []string) {
	t.Helper()
	b, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	var before []string
	for i, line := range strings.Split(strings.TrimSuffix(string(b), "\n"), "\n") {
		switch {
		case line == "" || line[0] == '#':
			before = append(before, line)
		case line[0] == '>':
			steps = append(steps, transcriptStep{before: before, line: i + 1, sent: []string{strings.TrimPrefix(line[1:], " ")}})
			before = nil
		case line[0] == '|' && len(steps) > 0 && len(before) == 0:
			s := &steps[len(steps)-1]
			s.sent = append(s.sent, strings.TrimPrefix(line[1:], " "))
		case line[0] == '<' && len(steps) > 0 && len(before) == 0:
			s := &steps[len(steps)-1]
			s.want = append(s.want, strings.TrimPrefix(line[1:], " "))
		default:
			t.Fatalf("%s:%d: cannot read %q", path, i+1, line)
		}
	}
	return steps, before
}

func writeTranscript(t testing.TB, path string, steps []transcriptStep, end []string) {
	t.Helper()
	var b bytes.Buffer
	put := func(prefix string, lines []string) {
		for _, line := range lines {
			if prefix != "" && line != "" {
				line = " " + line
			}
			b.WriteString(prefix + line + "\n")
		}
	}
	for _, s := range steps {
		put("", s.before)
		put(">", s.sent[:1])
		put("|", s.sent[1:])
		put("<", s.want)
	}
	put("", end)
	if err := os.WriteFile(path, b.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
}

// playTranscript sends each request and passes the canonical reply to onReply.
func playTranscript(t testing.TB, p *harness.Process, steps []transcriptStep, onReply func(s *transcriptStep, got []string)) {
	t.Helper()
	conn := harness.Connect(t, p)
	conn.ExpectReply(t, "flush_all\r\n", "OK")
	n := newCASTable()
	for i := range steps {
		s := &steps[i]
		var request strings.Builder
		for _, line := range s.sent {
			trimmed, hasBackslash := strings.CutSuffix(line, `\`)
			if hasBackslash && !strings.HasSuffix(trimmed, `\`) {
				request.WriteString(n.unescapeText(t, trimmed))
			} else {
				request.WriteString(n.unescapeText(t, line) + "\r\n")
			}
		}
		replies, err := conn.RoundTrip([]byte(request.String()))
		var got []string
		for _, reply := range replies {
			got = append(got, n.canonicalize(requestKey(request.String()), reply)...)
		}
		switch {
		case err == nil:
		case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE):
			got = append(got, closedMarker)
			conn = harness.Connect(t, p)
		default:
			got = append(got, fmt.Sprintf("{%v}", err))
			conn = harness.Connect(t, p)
		}
		onReply(s, got)
	}
}

// requestKey returns the key of a request, which is its second word.
func requestKey(request string) string {
	line, _, _ := strings.Cut(request, "\r\n")
	if f := strings.Fields(line); len(f) > 1 {
		return f[1]
	}
	return ""
}

func findTranscripts(t testing.TB, pattern string) []string {
	t.Helper()
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no transcripts %s: %v", pattern, err)
	}
	return paths
}

// checkTranscripts plays the transcripts that match pattern and reports each reply that differs.
func checkTranscripts(t *testing.T, p *harness.Process, pattern string) {
	for _, path := range findTranscripts(t, pattern) {
		t.Run(strings.TrimSuffix(filepath.Base(path), ".txt"), func(t *testing.T) {
			steps, _ := readTranscript(t, path)
			startTime := time.Now()
			playTranscript(t, p, steps, func(s *transcriptStep, got []string) {
				if !repliesMatch(s.sent[0], s.want, got, time.Since(startTime)) {
					t.Errorf("%s:%d: > %s\nwant < %s\n got < %s", path, s.line, strings.Join(s.sent, "\n     | "),
						strings.Join(s.want, "\n     < "), strings.Join(got, "\n     < "))
				}
			})
		})
	}
}

// The transcripts match a real memcached. With -update, the test records them again.
func TestTranscriptsMatchMemcached(t *testing.T) {
	p := harness.StartMemcached(t)
	if *update {
		for _, path := range findTranscripts(t, "testdata/*.txt") {
			steps, end := readTranscript(t, path)
			playTranscript(t, p, steps, func(s *transcriptStep, got []string) { s.want = got })
			writeTranscript(t, path, steps, end)
		}
	}
	checkTranscripts(t, p, "testdata/*.txt")
}

func TestTranscripts(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		checkTranscripts(t, p, "testdata/*.txt")
		checkTranscripts(t, p, "testdata/newer/*.txt")
		checkTranscripts(t, p, "testdata/differs/*.txt")
	})
}
