package status

import (
	"encoding/json"
	"fmt"
	"net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"unkai/e2e/internal/harness"
	"unkai/internal/api"
	"unkai/internal/test/testenv"
)

// criticalDelay exceeds the time after which a lasting critical finding fires its alert.
const criticalDelay = 75 * time.Second

// alert is an active alert of Prometheus. Its state is "pending" or "firing".
type alert struct {
	Labels map[string]string `json:"labels"`
	State  string            `json:"state"`
}

func (a alert) isCritical() bool { return a.Labels["severity"] == "critical" }

// startPrometheus runs the configuration and the rules of 'unkai init', with shorter intervals.
func (s *site) startPrometheus() {
	path := filepath.Join(s.source, "prometheus", "prometheus.yml")
	harness.MustRunProgram(s.t, "sed", "-i", "s/_interval: 15s/_interval: 3s/", path)
	s.prometheus = &harness.Process{HTTPAddr: harness.FreeAddr(s.t)}
	harness.StartProcess(s.t, "prometheus", testenv.RequireProgram(s.t, "prometheus", "prometheus"),
		"--config.file", path, "--storage.tsdb.path", s.t.TempDir(), "--web.listen-address", s.prometheus.HTTPAddr)
}

// queryPrometheus decodes the data of an API response.
func (s *site) queryPrometheus(path string, data any) error {
	resp, err := http.Get("http://" + s.prometheus.HTTPAddr + "/api/v1/" + path)
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	return json.NewDecoder(resp.Body).Decode(&struct{ Data any }{data})
}

// awaitScrapes waits until Prometheus has this many targets, and all are up.
func (s *site) awaitScrapes(want int) {
	s.t.Helper()
	harness.Eventually(s.t, "Prometheus scrapes every process", func() error {
		var data struct{ Result []struct{ Value [2]any } }
		if err := s.queryPrometheus("query?query=up", &data); err != nil {
			return err
		}
		isDown := slices.ContainsFunc(data.Result, func(r struct{ Value [2]any }) bool { return r.Value[1] != "1" })
		if len(data.Result) != want || isDown {
			return fmt.Errorf("up is %v", data.Result)
		}
		return nil
	})
}

func (s *site) listAlerts() []alert {
	s.t.Helper()
	var data struct{ Alerts []alert }
	if err := s.queryPrometheus("alerts", &data); err != nil {
		s.t.Fatal(err)
	}
	return data.Alerts
}

// expectNoPage fails the test if a critical alert fires. It returns the active alerts.
func (s *site) expectNoPage() []alert {
	s.t.Helper()
	alerts := s.listAlerts()
	if slices.ContainsFunc(alerts, func(a alert) bool { return a.isCritical() && a.State == "firing" }) {
		s.t.Fatalf("a critical alert fires: %v", alerts)
	}
	return alerts
}

// expectOnlyWarning waits for criticalDelay, and until UnkaiDegraded has this state for the code. It must then have no
// other code, and no critical alert may be active.
func (s *site) expectOnlyWarning(code, state string) {
	s.t.Helper()
	end := time.Now().Add(criticalDelay)
	for deadline := end.Add(3 * time.Minute); ; harness.Pause(time.Second) {
		var got []string
		for _, a := range s.expectNoPage() {
			if a.isCritical() || a.Labels["alertname"] == "UnkaiDegraded" {
				got = append(got, a.Labels["alertname"]+" "+a.Labels["code"]+" "+a.State)
			}
		}
		switch {
		case time.Now().After(end) && slices.Equal(got, []string{"UnkaiDegraded " + code + " " + state}):
			return
		case time.Now().After(deadline):
			s.t.Fatalf("the alerts are %q, want only %s %s", got, code, state)
		}
	}
}

// expectCause checks that some nodes give one headline, whose cause is code. It returns the last status.
func (s *site) expectCause(code string, nodes ...int) (status api.Status) {
	s.t.Helper()
	for i, node := range nodes {
		previous := status.Headline
		var err error
		if status, err = s.readStatusAt(node); err != nil {
			s.t.Fatal(err)
		}
		if status.Cause != code || (i > 0 && status.Headline != previous) {
			s.t.Fatalf("node %d: want the cause %q and the headline %q, got %+v", node, code, previous, status.Verdict)
		}
	}
	return status
}

// startMonitoredSite has clients only at the gateway. With isScaledOut, a second gateway runs on the host of node 1.
func startMonitoredSite(t *testing.T, isScaledOut bool) *site {
	s := newSite(t)
	s.startServers()
	s.storeKeys()
	targets := len(s.servers)
	if isScaledOut {
		command := append(s.network.ExecPrefix(1), harness.BinaryPath(t), "gateway", "--listen", "127.0.0.1:11311",
			"--config", filepath.Join(s.etc[gatewayHost], "gateway.toml"), "--redis", "off", "--http", "off")
		second := harness.StartProcess(t, "the second gateway", command[0], command[1:]...)
		(&harness.Member{Process: second}).AwaitLog(t, `"msg":"serving"`)
		targets++
	}
	s.startClients("the gateway", s.redisAddr(gatewayHost))
	s.awaitClients()
	s.startPrometheus()
	s.awaitScrapes(targets)
	return s
}

// The nodes cannot tell this from a scale-down to no gateway, so the alert must not page.
func TestAlertsForGatewayThatFailsToRestart(t *testing.T) {
	t.Parallel()
	s := startMonitoredSite(t, false)
	config := filepath.Join(s.etc[gatewayHost], "gateway.toml")
	harness.MustRunProgram(t, "sed", "-i", "s/^join/jion/", config)
	s.servers[gatewayHost].StopGracefully(t)
	s.launch(gatewayHost)
	if code := s.servers[gatewayHost].AwaitExit(t); code != 2 {
		t.Fatalf("the gateway exits with %d", code)
	}
	s.awaitFinding("gateway_stopped", "")
	s.expectOnlyWarning("gateway_stopped", "firing")
	s.expectCause("gateway_stopped", 0, 1, 2)
	s.expectTarget(true)

	s.copyFolder(gatewayHost, gatewayHost)
	s.launch(gatewayHost)
	s.awaitNoFindings()
}

func TestAlertsForTerminatedGateway(t *testing.T) {
	t.Parallel()
	s := startMonitoredSite(t, true)
	for node := range nodeCount { // The nodes' connections stay open
		s.dropPackets(node, "-s "+s.ip(gatewayHost))
	}
	s.dropPackets(gatewayHost, "-p tcp")
	s.servers[gatewayHost].Kill(t)
	s.awaitFinding("gateway_lost", "")
	s.awaitSafeRestart()
	s.expectOnlyWarning("gateway_lost", "pending")

	step := s.expectCause("gateway_lost", 0, 1, 2).NextStep
	if code, out, reason := s.run(strings.Fields(step.Command)[1:]...); code != 0 {
		t.Fatalf("%s: %s%s", step.Command, out, reason)
	}
	s.expectCause("", 0, 1, 2)
	s.expectTarget(false)
}

func TestAlertsForGatewayThatMissesOneNode(t *testing.T) {
	t.Parallel()
	s := startMonitoredSite(t, false)
	s.dropPackets(0, "-s "+s.ip(gatewayHost))
	s.awaitFinding("gateway_link_broken", "")
	start := time.Now()
	s.expectOnlyWarning("gateway_link_broken", "pending")
	s.expectCause("gateway_link_broken", 0, 1, 2)
	s.expectUnsafeRestart("cannot reach node", "--node", s.ip(1))
	if !s.restartIfApproved(0, "--node", s.ip(0)) {
		t.Error("the restart of the node that the gateway does not use is refused")
	}
	s.expectNoClientError(start)
}

func TestAlertsForNodeThatIsCutOff(t *testing.T) {
	t.Parallel()
	s := startMonitoredSite(t, false)
	s.dropPackets(0, "-p tcp -m multiport --ports 11011")
	s.awaitFinding("no_quorum", "")
	harness.Pause(settleTime)
	start := time.Now()
	s.expectOnlyWarning("node_down", "pending")
	s.expectCause("node_down", 1, 2)
	s.expectNoClientError(start)

	t.Log("once no side has a quorum, the alert fires")
	s.servers[2].Kill(t)
	harness.Eventually(t, "UnkaiCritical fires", func() error {
		alerts := s.listAlerts()
		isOutage := func(a alert) bool { return a.Labels["code"] == "no_quorum" && a.State == "firing" }
		if !slices.ContainsFunc(alerts, isOutage) {
			harness.Pause(time.Second)
			return fmt.Errorf("the alerts are %v", alerts)
		}
		return nil
	})
}

func (s *site) expectNoClientError(since time.Time) {
	s.t.Helper()
	for _, c := range s.clients {
		if err := c.firstError(since); err != nil {
			s.t.Error(err)
		}
	}
}
