package node_test

import (
	"bytes"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// logbook is a log that is read while it is written.
type logbook struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (l *logbook) Write(b []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.text.Write(b)
}

func (l *logbook) count(s string) int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return strings.Count(l.text.String(), s)
}

// Who was started without --join once has a cluster of its own, and is told how to join
// another.
func TestWhoIsOfAnotherClusterIsToldWhatToDo(t *testing.T) {
	virtual(t, func(t *testing.T) {
		dir := t.TempDir()
		stop(t, member(t, node.StoreMemory, dir))
		other := member(t, node.StoreMemory, t.TempDir())
		var log logbook
		n := built(t, func(c *node.Config) {
			c.DataDir, c.Log = dir, slog.New(slog.NewTextHandler(&log, nil))
		}, other.PeerAddr())
		s, _ := told(t, n, func(s *api.Status) bool { return s.Problem != "" })
		for _, says := range []string{other.PeerAddr(), dir, "move their data directories away", "--join"} {
			if !strings.Contains(s.Problem, says) {
				t.Errorf("nothing about %s in %q", says, s.Problem)
			}
		}
		if code, text := readiness(t, n); code != http.StatusServiceUnavailable || !strings.Contains(text, s.Problem) {
			t.Errorf("%d %s", code, text)
		}
		if seen := nodes(t, n).Nodes; !slices.ContainsFunc(seen, func(m api.Node) bool { return m.Problem == s.Problem }) {
			t.Errorf("%+v", seen)
		}
		told(t, n, func(*api.Status) bool { return log.count("a --join address belongs to another cluster") > 0 }) // the log is last
		if lines := log.count("a --join address belongs to another cluster"); lines != 1 {
			t.Errorf("the log says so %d times", lines)
		}
		if s, _ := told(t, other, func(s *api.Status) bool { return s.Ready }); s.Problem != "" {
			t.Errorf("the other has a problem: %s", s.Problem)
		}
	})
}
