package status

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/api"
	"unkai/internal/core/kv"
)

func reportTo(r *gatewayRoster, id kv.NodeID, host string, isStopping bool) {
	report := &api.GatewayReport{Host: host, Listen: ":1", Process: &api.Process{Metrics: ":11091"}, Stopping: isStopping}
	r.record(id, report, func() string { return host })
}

// expectRoster checks the findings and the targets.
func expectRoster(t *testing.T, r *gatewayRoster, want string) {
	t.Helper()
	var got []string
	for _, f := range r.listFindings(0 /* grace */) {
		got = append(got, f.Code+"/"+string(f.Severity))
	}
	for _, group := range r.listTargets() {
		got = append(got, group.Targets[0]+group.Labels[stoppedLabel])
	}
	if fmt.Sprint(got) != want {
		t.Errorf("got %v, want %s", got, want)
	}
}

func TestMissingGatewaysStayVisible(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		first, restarted := new(gatewayRoster), new(gatewayRoster)
		reportTo(first, 1, "lost", false)
		reportTo(first, 2, "stopped", false)
		reportTo(first, 2, "stopped", true)
		expectRoster(t, first, "[lost:11091 stopped:11091true]")
		time.Sleep(missingAfter)
		if findings := first.listFindings(missingAfter); len(findings) > 0 {
			t.Errorf("after a pause of the node: %v", findings)
		}
		restarted.merge(first.export())
		expectRoster(t, restarted, "[gateway_lost/degraded gateway_stopped/degraded lost:11091 stopped:11091true]")
		time.Sleep(missingProblemTime)
		expectRoster(t, restarted, "[gateway_lost/warning lost:11091]")
		time.Sleep(rosterTTL)
		expectRoster(t, restarted, "[]")
	})
}

func TestEphemeralGatewayLeavesAtItsShutdown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := new(gatewayRoster)
		reportEphemeral(r, 1, "stopped", true)
		time.Sleep(time.Second)
		reportEphemeral(r, 2, "crashed", false)
		time.Sleep(missingAfter)
		expectRoster(t, r, "[gateway_lost/degraded crashed:11091]")
	})
}

func reportEphemeral(r *gatewayRoster, id kv.NodeID, host string, isStopping bool) {
	report := &api.GatewayReport{Host: host, Process: &api.Process{Metrics: ":11091"}, Ephemeral: true}
	r.record(id, report, func() string { return host })
	report.Stopping = isStopping
	r.record(id, report, nil)
}

func TestLastEphemeralGatewayLeavesAWarning(t *testing.T) {
	for _, c := range []struct {
		end  func(r *gatewayRoster)
		want string
	}{
		{func(r *gatewayRoster) { reportEphemeral(r, 3, "next", false) }, "[next:11091]"},
		{func(r *gatewayRoster) { r.remove([]kv.NodeID{1}) }, "[]"},
		{func(*gatewayRoster) { time.Sleep(missingProblemTime) }, "[]"},
	} {
		synctest.Test(t, func(t *testing.T) {
			first, r := new(gatewayRoster), new(gatewayRoster)
			reportEphemeral(first, 2, "earlier", true)
			time.Sleep(time.Second)
			reportEphemeral(first, 1, "last", true)
			time.Sleep(missingAfter)
			r.merge(first.export())
			expectRoster(t, r, "[gateway_stopped/warning last:11091true]")
			c.end(r)
			expectRoster(t, r, c.want)
		})
	}
}

func TestLostGatewayEnds(t *testing.T) {
	viaPeer := func(change func(*gatewayRoster)) func(*gatewayRoster) {
		return func(r *gatewayRoster) {
			other := new(gatewayRoster)
			other.merge(r.export())
			change(other)
			r.merge(other.export())
		}
	}
	returns := func(r *gatewayRoster) { reportTo(r, 1, "app", false) }
	restarts := func(r *gatewayRoster) { reportTo(r, 2, "app", false) }
	isRemoved := func(r *gatewayRoster) { r.remove([]kv.NodeID{1}) }
	for name, end := range map[string]func(r *gatewayRoster){
		"it returns":  returns,
		"it restarts": restarts, "a peer sees it restart": viaPeer(restarts),
		"it is removed": isRemoved, "a peer removes it": viaPeer(isRemoved),
	} {
		synctest.Test(t, func(t *testing.T) {
			r, stale := new(gatewayRoster), new(gatewayRoster)
			reportTo(r, 1, "app", false)
			reportTo(stale, 1, "app", false)
			time.Sleep(missingAfter)
			end(r)
			r.merge(stale.export())
			if findings := r.listFindings(0 /* grace */); len(findings) > 0 {
				t.Errorf("%s: %v", name, findings)
			}
		})
	}
}

func TestRemovedGatewayThatReturnsIsListedAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, cutOff := new(gatewayRoster), new(gatewayRoster)
		reportTo(r, 1, "app", false)
		time.Sleep(missingAfter)
		r.remove([]kv.NodeID{1})
		cutOff.merge(r.export())
		expectRoster(t, cutOff, "[]")
		reportTo(r, 1, "app", false)
		r.merge(cutOff.export())
		cutOff.merge(r.export())
		expectRoster(t, r, "[app:11091]")
		expectRoster(t, cutOff, "[gateway_link_broken/degraded app:11091]")
	})
}

func TestThousandGatewaysProbeOnceEach(t *testing.T) {
	for failure, want := range map[string]string{"": "", "no route": "gateway app (:1): no route", "silent": "gateway app (:1) does not respond"} {
		synctest.Test(t, func(t *testing.T) {
			gateways := map[kv.NodeID]string{}
			for id := range kv.NodeID(1000) {
				gateways[id] = api.GatewaySubject("app", ":1").String()
			}
			var q gatewayRequests
			outcome := make(chan string)
			go func() { outcome <- q.probe(t.Context(), gateways, api.ProbeRequest{}) }()
			synctest.Wait()
			for id := range kv.NodeID(1000) {
				req := q.exchange(id, &api.GatewayMessage{}).Probe
				if req == nil || q.exchange(id, &api.GatewayMessage{}).Probe != nil {
					t.Fatalf("gateway %d does not get exactly one request", id)
				}
				if id < 999 {
					q.exchange(id, &api.GatewayMessage{ProbeResult: &api.ProbeResult{ID: req.ID}})
				} else if failure != "silent" {
					q.exchange(id, &api.GatewayMessage{ProbeResult: &api.ProbeResult{ID: req.ID, Error: failure}})
				}
			}
			if got := <-outcome; got != want {
				t.Errorf("got %q, want %q", got, want)
			}
		})
	}
}

func TestRestartProbesGatewaysThatMayBeRunning(t *testing.T) {
	var r gatewayRoster
	r.merge(map[kv.NodeID]knownGateway{
		1: {Host: "known from a peer"},
		2: {Host: "connected but overdue", Age: missingAfter},
		3: {Host: "gone", Age: missingAfter},
		4: {Host: "stopped", HasStopped: true},
	})
	got := r.listProbed(map[kv.NodeID]string{2: "", 4: ""})
	if len(got) != 1 || got[1] == "" {
		t.Errorf("got %v, want gateway 1", got)
	}
}

func TestGatewayEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var roster gatewayRoster
		var states gatewayStates
		for i, step := range []struct {
			connected    kv.NodeID // 0 for none
			events       string
			disconnected int
		}{
			{1, "[]", 0},
			{0, "[gateway down app (:1)]", 1},
			{0, "[]", 1},
			{2, "[gateway up app (:1)]", 0},
			{3, "[gateway down app (:1) gateway up app (:1)]", 0}, // A restart between two checks
		} {
			time.Sleep(time.Second)
			connected := map[kv.NodeID]string{}
			if step.connected != 0 {
				connected[step.connected] = "10.0.0.1"
				reportTo(&roster, step.connected, "app", false)
			}
			var events []string
			add := func(e api.Event) { events = append(events, e.Action, e.Target) }
			states = states.update(roster.listExpected(), connected, add)
			disconnected := roster.listDisconnected(connected)
			if fmt.Sprint(events) != step.events || len(disconnected) != step.disconnected {
				t.Errorf("step %d: got the events %v and the disconnected gateways %v", i, events, disconnected)
			}
		}
	})
}

func TestRosterAcceptsAnEmptyReport(t *testing.T) {
	var r gatewayRoster
	r.record(1, &api.GatewayReport{}, func() string { return "10.0.0.1" })
	if got := r.listExpected(); len(got) != 1 || got[0].Target != "" {
		t.Errorf("got %+v, want one gateway without a metrics target", got)
	}
}
