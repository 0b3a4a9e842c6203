package integration_test

import (
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A node that was once started without --join has its own cluster. It reports how to join another
// one.
func TestNodeOfAnotherClusterExplainsHowToJoin(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		dir := t.TempDir()
		stop(t, startMember(t, node.StoreMemory, dir))
		other := startMember(t, node.StoreMemory, t.TempDir())
		var log syncBuffer
		n := startWith(t, func(c *node.Config) {
			c.DataDir, c.Log = dir, slog.New(slog.NewTextHandler(&log, nil))
		}, other.PeerAddr())
		s, _ := awaitStatus(t, n, func(s *api.Status) bool { return s.Problem != "" })
		for _, want := range []string{other.PeerAddr(), dir, "move their data directories away", "--join"} {
			if !strings.Contains(s.Problem, want) {
				t.Errorf("nothing about %s in %q", want, s.Problem)
			}
		}
		if code, text := mustReadyz(t, n); code != http.StatusServiceUnavailable || !strings.Contains(text, s.Problem) {
			t.Errorf("%d %s", code, text)
		}
		if list := fetchNodes(t, n).Nodes; !slices.ContainsFunc(list, func(m api.Node) bool { return m.Problem == s.Problem }) {
			t.Errorf("%+v", list)
		}
		awaitStatus(t, n, func(*api.Status) bool { return log.count("a --join address belongs to another cluster") > 0 }) // The log entry comes last
		if lines := log.count("a --join address belongs to another cluster"); lines != 1 {
			t.Errorf("logged %d times, want 1", lines)
		}
		if s, _ := awaitStatus(t, other, func(s *api.Status) bool { return s.Ready }); s.Problem != "" {
			t.Errorf("the other has a problem: %s", s.Problem)
		}
	})
}
