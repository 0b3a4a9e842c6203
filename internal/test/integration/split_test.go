package integration_test

import (
	"log/slog"
	"net/http"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/membership"
	"unkai/internal/core/topology"
	"unkai/internal/gateway"
	"unkai/internal/node"
	"unkai/internal/test/testenv"
)

// Three nodes were started separately and are then configured as one cluster.
func TestSeparatelyStartedNodesReportTheSplit(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	var dirs, join []string
	var all []*node.Node
	for i := range 3 {
		dirs = append(dirs, t.TempDir())
		all = append(all, startMemberAt(t, stableAddr(), topology.MaxFeatureLevel, node.StoreDisk, dirs[i]))
		join = append(join, all[i].PeerAddr())
	}
	restart := func(i int, dir string) {
		stop(t, all[i])
		all[i] = startWith(t, func(c *node.Config) { c.DataDir, c.Store, c.Peer, c.Expect = dir, node.StoreDisk, join[i], 3 }, join...)
	}
	dial(t, all[0]).set("k", "v")
	for i := range all {
		restart(i, dirs[i])
	}
	for _, n := range all {
		awaitStatus(t, n, func(s *api.Status) bool { return len(s.ForeignAddresses) == 2 })
		if code, text := mustReadyz(t, n); code != http.StatusServiceUnavailable || !strings.Contains(text, "unkai restore") {
			t.Fatalf("/readyz: %d %s", code, text)
		}
		if text := fetchMetrics(t, n.HTTPAddr().String()); !strings.Contains(text, "unkai_join_foreign_addresses 2") {
			t.Fatalf("the metrics do not count the addresses:\n%s", text)
		}
	}

	// Following the steps in the message merges the clusters.
	stop(t, all[2])
	restart(1, t.TempDir())
	restart(2, t.TempDir())
	awaitSettled(t, 3, all...)
	for _, n := range all {
		awaitStatus(t, n, func(s *api.Status) bool { return s.Problem == "" })
	}
	if got := dial(t, all[2]).get("k"); got != "v" {
		t.Errorf("got %q after the merge", got)
	}
}

func TestOneForeignJoinAddressIsReportedByAReadyProcess(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	first, foreign := startWith(t, withDefaults), startWith(t, withDefaults)
	second := startWith(t, withDefaults, first.PeerAddr(), foreign.PeerAddr())
	awaitStatus(t, second, func(s *api.Status) bool { return strings.Contains(s.Problem, foreign.PeerAddr()) })
	if code, text := mustReadyz(t, second); code != http.StatusOK || !strings.Contains(text, "another cluster") {
		t.Errorf("/readyz: %d %s", code, text)
	}
}

func TestGatewayReportsAForeignJoinAddress(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	cfg := gateway.DefaultConfig()
	cfg.Join = []string{startWith(t, withDefaults).PeerAddr(), startWith(t, withDefaults).PeerAddr()}
	cfg.Listen, cfg.HTTP, cfg.Log = "127.0.0.1:0", "127.0.0.1:0", slog.New(slog.DiscardHandler)
	g, err := gateway.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	defer func() {
		if err := g.Stop(t.Context()); err != nil {
			t.Error(err)
		}
	}()
	for until := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
		text := fetchMetrics(t, g.HTTPAddr().String())
		if strings.Contains(text, "unkai_join_foreign_addresses 1") {
			return
		}
		if time.Now().After(until) {
			t.Fatalf("the metrics do not count the address:\n%s", text)
		}
	}
}

func TestAnotherClusterCannotVouchForADataDirectory(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	dir := t.TempDir()
	first := startMember(t, node.StoreDisk, dir)
	second := startWith(t, withDefaults, first.PeerAddr())
	awaitSettled(t, 2, first, second)
	stop(t, second)
	stop(t, first)
	first = startMember(t, node.StoreDisk, dir, startWith(t, withDefaults).PeerAddr())
	if code, text := mustReadyz(t, first); code != http.StatusServiceUnavailable || !strings.Contains(text, membership.ErrQuarantined.Error()) {
		t.Errorf("/readyz: %d %s", code, text)
	}
}
