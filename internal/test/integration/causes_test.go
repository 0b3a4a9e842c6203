package integration_test

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/gateway"
	"unkai/internal/node"
)

// expectVerdict checks the confirmed status of each node, and that they all give one headline. It returns the last.
func expectVerdict(t *testing.T, health api.Health, cause string, nodes ...*node.Node) (s api.Status) {
	t.Helper()
	for i, n := range nodes {
		previous := s.Headline
		s = fetchReport[api.Status](t, n, "/v1/status?confirm")
		if s.Health != health || s.Cause != cause || (i > 0 && s.Headline != previous) {
			t.Fatalf("node %d: want %s with the cause %q and the headline %q, got %+v", i, health, cause, previous,
				s.Verdict)
		}
	}
	return s
}

// findRestartObjection returns why n finds the restart of another node unsafe, or "".
func findRestartObjection(t *testing.T, n, restarting *node.Node) string {
	t.Helper()
	path := "/v1/status?confirm&node=" + restarting.ID().String()
	return fetchReport[api.Status](t, n, path).FaultTolerance.RestartUnconfirmed
}

// startGatewayAt starts a gateway that cannot connect to the blocked addresses.
func startGatewayAt(t *testing.T, listen, join string, blocked ...string) (stop func()) {
	t.Helper()
	network := envOf(t).network
	cfg := gateway.DefaultConfig()
	cfg.Join, cfg.Listen, cfg.HTTP = []string{join}, listen, ""
	cfg.Bind, cfg.Log = network.Listen, slog.New(slog.DiscardHandler)
	cfg.Dial = func(ctx context.Context, address string) (net.Conn, error) {
		if slices.Contains(blocked, address) {
			return nil, syscall.EHOSTUNREACH
		}
		return network.Dial(ctx, address)
	}
	g, err := gateway.Start(t.Context(), cfg)
	if err != nil {
		t.Fatal(err)
	}
	return func() {
		if err := g.Stop(context.Background()); err != nil {
			t.Error(err)
		}
	}
}

func TestStoppedGatewayStaysVisible(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		host, err := os.Hostname()
		if err != nil {
			t.Fatal(err)
		}
		removal := api.RemoveGatewaysRequest{Hosts: []string{host}}
		for _, isRemoved := range []bool{false, true} {
			stopGateway := startGatewayAt(t, "127.0.0.1:11211", all[0].PeerAddr())
			time.Sleep(5 * time.Second)
			expectVerdict(t, api.HealthHealthy, "", all...)
			if code, text := post(t, all[0], "/v1/gateways/remove", removal, nil); code != http.StatusConflict {
				t.Errorf("the removal of a running gateway: %d %s", code, text)
			}
			stopGateway()
			time.Sleep(15 * time.Second)
			expectVerdict(t, api.HealthDegraded, "gateway_stopped", all...)
			if objection := findRestartObjection(t, all[0], all[1]); objection != "" {
				t.Error(objection)
			}
			if isRemoved {
				if code, text := post(t, all[0], "/v1/gateways/remove", removal, nil); code != http.StatusOK {
					t.Errorf("%d %s", code, text)
				}
			}
		}
		expectVerdict(t, api.HealthHealthy, "", all...)
	})
}

func TestNodesAgreeOnGatewayThatMissesOneOfThem(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		stopGateway := startGatewayAt(t, "127.0.0.1:11211", all[1].PeerAddr(), all[0].PeerAddr())
		defer stopGateway()
		time.Sleep(time.Minute)
		for range 30 {
			expectVerdict(t, api.HealthDegraded, "gateway_link_broken", all...)
			time.Sleep(time.Second)
		}
		for _, n := range all {
			if objection := findRestartObjection(t, n, all[0]); objection != "" {
				t.Errorf("a restart of the unreachable node: %s", objection)
			}
			checkContains(t, findRestartObjection(t, n, all[2]), "cannot reach node")
		}
	})
}

func TestRestartSparesTheOnlyNodeThatAGatewayReaches(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		stopGateway := startGatewayAt(t, "127.0.0.1:11211", all[0].PeerAddr(), all[1].PeerAddr(), all[2].PeerAddr())
		defer stopGateway()
		time.Sleep(time.Minute)
		for _, n := range all {
			checkContains(t, findRestartObjection(t, n, all[0]), "cannot reach node")
		}
	})
}

func TestRestartNeedsFreeConnectionSlots(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		const limit = 4
		all := startCluster(t, 3, func(cfg *node.Config) { cfg.MaxConns = limit })
		for i, clients := range []int{2, limit, limit - 1} {
			for range clients {
				dial(t, all[i]).set("k", "v")
			}
		}
		checkContains(t, findRestartObjection(t, all[1], all[0]), "accept only 1 more")
	})
}

func TestNodeListAdvisesNoRestartThatTheCheckRefuses(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, func(cfg *node.Config) { cfg.MaxConns = 4 })
		for range 15 { // The node rejects the later ones
			conn, err := envOf(t).network.Dial(t.Context(), all[0].ClientAddr().String())
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { _ = conn.Close() })
			time.Sleep(time.Second)
		}
		ft := fetchReport[api.NodeList](t, all[1], "/v1/nodes").FaultTolerance
		if ft.RestartSafe || !strings.Contains(ft.RestartUnconfirmed, "new connections") {
			t.Errorf("got %t and %q", ft.RestartSafe, ft.RestartUnconfirmed)
		}
	})
}

func TestStoppedNodeOutranksItsConsequences(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		_, all := startThreeMembers(t, node.StoreDisk)
		stop(t, all[2])
		time.Sleep(85 * time.Second)
		s := expectVerdict(t, api.HealthDegraded, "node_down", all[:2]...)
		isFolded := slices.ContainsFunc(s.Findings, func(f api.Finding) bool {
			return f.Code == "replicas_unverified" && f.CausedBy == "node_down"
		})
		if !strings.HasPrefix(s.NextStep.Action, "start "+all[2].ID().String()) || !isFolded {
			t.Errorf("got %+v and %+v", s.NextStep, s.Findings)
		}
		checkContains(t, fetchBody(t, all[0], "/metrics"), "unkai_in_minority 0")

		stop(t, all[1])
		time.Sleep(10 * time.Second)
		s = expectVerdict(t, api.HealthUnavailable, "node_down", all[0])
		checkContains(t, s.Headline, "2 of 3 nodes are down", "so no key has a quorum")
		checkContains(t, fetchBody(t, all[0], "/metrics"), "unkai_in_minority 1",
			`unkai_finding_cause{cause="node_down",code="no_quorum"`, `unkai_finding_of_minority{code="no_quorum"`)
	})
}

// Most of the keys have another node as their coordinator.
func TestFullNamespaceIsReported(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, enableRedis)
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "c:", MaxBytes: new(int64(1 << 20))})
		time.Sleep(5 * time.Second)
		r := dialRedis(t, all[0])
		var reply string
		for i := range 40 {
			reply = r.Do("SET", fmt.Sprint("c:", i), strings.Repeat("v", 100<<10))
			time.Sleep(300 * time.Millisecond)
		}
		checkContains(t, reply, "--max-bytes")
		s := expectVerdict(t, api.HealthCritical, "namespace_full", all...)
		if s.Headline != `1 namespace is full ("c:")` || len(s.Findings) != 1 {
			t.Errorf("got %+v", s.Verdict)
		}
		if s := fetchReport[api.Status](t, all[1], "/v1/status"); s.Cause != "namespace_full" {
			t.Errorf("the plain status of another node: %+v", s.Verdict)
		}
		if objection := findRestartObjection(t, all[1], all[2]); objection != "" {
			t.Error(objection)
		}
		time.Sleep(time.Minute) // The writers have stopped, but the next write would fail
		s = expectVerdict(t, api.HealthCritical, "namespace_full", all...)
		checkContains(t, s.NextStep.Text, "'unkai namespace set c: --max-bytes SIZE'")
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "c:", MaxBytes: new(int64(10 << 20))})
		time.Sleep(time.Minute)
		expectVerdict(t, api.HealthHealthy, "", all...)
	})
}

func TestFullNamespaceOfEmbeddingProgramBlocksNoRestart(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		setNamespace(t, all[0], api.NamespaceRequest{Action: "set", Prefix: "c:", MaxBytes: new(int64(1 << 20))})
		time.Sleep(5 * time.Second)
		for i := range 40 {
			var b kv.Batch
			*b.Add() = kv.Op{Kind: kv.Set, Key: fmt.Append(nil, "c:", i), Value: make([]byte, 100<<10)}
			all[0].Do(&b)
			time.Sleep(300 * time.Millisecond)
		}
		expectVerdict(t, api.HealthCritical, "namespace_full", all...)
		if objection := findRestartObjection(t, all[1], all[2]); objection != "" {
			t.Error(objection)
		}
	})
}

// startSlowAttach returns four nodes, of which the last is receiving its buckets.
func startSlowAttach(t *testing.T) ([]*node.Node, api.Job) {
	all := startCluster(t, 3, withDefaults)
	setKeys(t, all[0], "k", 300, 0, 1000)
	all = append(all, startWith(t, withManualAttach, all[0].PeerAddr()))
	setThrottle(t, all[0], 1)
	_, job := startJob(t, all[0], "attach", all[3].ID().String())
	time.Sleep(5 * time.Second)
	return all, job
}

func TestPausedJobIsNoFailure(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all, job := startSlowAttach(t)
		for range 2 {
			controlJob(t, all[0], api.JobAction{Action: "pause"})
			time.Sleep(20 * time.Second)
			controlJob(t, all[0], api.JobAction{Action: "resume"})
			time.Sleep(20 * time.Second)
			expectVerdict(t, api.HealthHealthy, "", all...)
		}
		setThrottle(t, all[0], 0)
		awaitJobEnd(t, all[0], job.ID)
		time.Sleep(5 * time.Second)
		expectVerdict(t, api.HealthHealthy, "", all...)
	})
}

func TestPausedDetachOfDeadNodeIsNotCancelled(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withDefaults)
		setKeys(t, all[0], "k", 300, 0, 1000)
		stop(t, all[3])
		time.Sleep(15 * time.Second)
		setThrottle(t, all[0], 1)
		startJob(t, all[0], "detach", all[3].ID().String())
		time.Sleep(5 * time.Second)
		if s := fetchReport[api.Status](t, all[0], "/v1/status"); s.Job.Blocked || s.NextStep.Command != "" {
			t.Errorf("while it runs: %+v and %+v", s.Job, s.NextStep)
		}
		controlJob(t, all[0], api.JobAction{Action: "pause"})
		time.Sleep(5 * time.Second)
		s := fetchReport[api.Status](t, all[0], "/v1/status")
		if s.Job.Blocked || s.NextStep.Command != "unkai job resume" {
			t.Errorf("while it is paused: %+v and %+v", s.Job, s.NextStep)
		}
	})
}

func TestJoiningNodeDiesDuringItsJob(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all, job := startSlowAttach(t)
		stop(t, all[3])
		time.Sleep(45 * time.Second)
		s := expectVerdict(t, api.HealthDegraded, "node_down", all[:3]...)
		if !s.Job.Blocked || !strings.HasPrefix(s.NextStep.Action, "start "+all[3].ID().String()) ||
			s.NextStep.Command != "unkai job cancel" {
			t.Fatalf("got %+v and %+v", s.Job, s.NextStep)
		}
		controlJob(t, all[0], api.JobAction{Action: "cancel"})
		awaitJobEnd(t, all[0], job.ID)
		time.Sleep(5 * time.Second)
		s = expectVerdict(t, api.HealthDegraded, "node_down", all[:3]...)
		if s.NextStep.Command != "unkai detach "+all[3].ID().String() || len(s.Consequences) > 0 {
			t.Errorf("after the cancellation: %+v and %+v", s.NextStep, s.Findings)
		}
	})
}
