package integration_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"unkai/internal/api"
	"unkai/internal/node"
)

// A node without persistent storage restarts repeatedly, each time with a new ID. Only its first
// instance is attached while that instance is down, so the other nodes keep a quorum of every
// bucket.
func TestCrashLoopKeepsQuorum(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var log syncBuffer
		all := startCluster(t, 3, func(c *node.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) })
		instance := startWith(t, withDefaults, all[0].PeerAddr())
		awaitSettled(t, 4, append(all, instance)...)
		stop(t, instance)
		instance = startWith(t, withDefaults, all[0].PeerAddr())
		for until := time.Now().Add(testTimeout); !strings.Contains(log.String(), "cannot attach new nodes automatically"); time.Sleep(20 * time.Millisecond) {
			for _, m := range fetchNodes(t, all[0]).Nodes {
				if m.ID == fetchNodeID(t, instance) && m.State == "attached" {
					t.Fatal("the second instance was attached while the first still holds buckets")
				}
			}
			if time.Now().After(until) {
				t.Fatalf("the blocked attach is not logged: %s", log.String())
			}
		}
		stop(t, instance)
		dial(t, all[1]).checkKeys(300)
	})
}

// In a cluster of exactly N nodes, one is dead and a spare has joined. Every node reports why the
// spare is not attached. Once auto-replace is enabled, the spare replaces the dead node.
func TestSpareReplacesDeadNode(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 3, withDefaults)
		dead := fetchNodeID(t, all[2])
		stop(t, all[2])
		spare := startWith(t, withDefaults, all[0].PeerAddr())
		all[2] = spare
		id := fetchNodeID(t, spare)
		eventually := func(what string, nodeID string, matches func(*api.Forecast) bool) {
			t.Helper()
			for until := time.Now().Add(testTimeout); ; time.Sleep(20 * time.Millisecond) {
				matched := 0
				for _, n := range all {
					for _, m := range fetchNodes(t, n).Nodes {
						if m.ID == nodeID && matches(m.Forecast) {
							matched++
						}
					}
					for _, p := range fetchStatus(t, n).Forecasts {
						if p.Node == nodeID && matches(&p) {
							matched++
						}
					}
				}
				if matched == 2*len(all) {
					return
				}
				if time.Now().After(until) {
					t.Fatalf("%s: got %d matching forecasts, want %d: %+v", what, matched, 2*len(all), fetchNodes(t, all[1]).Nodes)
				}
			}
		}
		eventually("why it waits", id, func(p *api.Forecast) bool {
			return p != nil && strings.Contains(p.BlockedReason, dead+" is unreachable")
		})
		after := 3600.0
		controlJob(t, all[1], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: &after})
		eventually("when it is replaced", dead, func(p *api.Forecast) bool {
			return p != nil && p.Action == "replace" && p.Replacement == id && p.Seconds > 3000 && p.BlockedReason == ""
		})
		for _, n := range all {
			awaitStatus(t, n, func(s *api.Status) bool { return *s.AutoReplaceSeconds == after }) // The forecast may arrive before the setting
			if fetchNodes(t, n).AutoReplaceSeconds != after || fetchJobs(t, n).AutoReplaceSeconds != after {
				t.Errorf("after %v, or %v", fetchNodes(t, n).AutoReplaceSeconds, fetchJobs(t, n).AutoReplaceSeconds)
			}
		}
		after = 1
		controlJob(t, all[0], api.JobAction{Action: "auto-replace", AutoReplaceSeconds: &after})
		awaitNodes(t, all[0], func(l api.NodeList) bool { return len(l.Nodes) == 3 })
		awaitSettled(t, 3, all...)
		last := fetchJobs(t, all[1]).Ended
		if j := last[len(last)-1]; j.Kind != "replace" || !j.Auto || j.State != api.JobDone || j.Nodes[0] != dead || j.Nodes[1] != id {
			t.Errorf("%+v", j)
		}
		for _, invalid := range []float64{-1, 1e12} {
			if code, text := post(t, all[0], "/v1/job", api.JobAction{Action: "auto-replace", AutoReplaceSeconds: &invalid}, nil); code != 400 {
				t.Errorf("after %v: %d %s", invalid, code, text)
			}
		}
		if code, text := post(t, all[0], "/v1/job", api.JobAction{Action: "auto-replace"}, nil); code != 400 {
			t.Errorf("%d %s", code, text)
		}
		for _, n := range all {
			dial(t, n).checkKeys(300)
		}
	})
}

// A joining node learns the addresses of members only, and does not dial a removed node.
func TestRemovedNodeIsNotDialed(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		all := startCluster(t, 4, withDefaults)
		removed := fetchNodeID(t, all[3])
		stop(t, all[3])
		_, j := startJob(t, all[0], "detach", removed)
		awaitJobEnd(t, all[0], j.ID)
		awaitSettled(t, 3, all[:3]...)
		var log syncBuffer
		fresh := startWith(t, func(c *node.Config) { c.Log = slog.New(slog.NewTextHandler(&log, nil)) }, all[0].PeerAddr())
		awaitSettled(t, 4, all[0], all[1], all[2], fresh)
		if strings.Contains(log.String(), removed) {
			t.Error(log.String())
		}
	})
}

// A short auto-replace delay, from the configuration or an operator, is raised so that a restart
// does not trigger it.
func TestAutoReplaceDelayHasMinimum(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		var log syncBuffer
		n := startWith(t, func(c *node.Config) {
			c.AutoReplace, c.MinAutoReplace = time.Second, node.DefaultConfig().MinAutoReplace
			c.Log = slog.New(slog.NewTextHandler(&log, nil))
		})
		if after := fetchJobs(t, n).AutoReplaceSeconds; after != 30 || !strings.Contains(log.String(), "asked=1s after=30s") {
			t.Errorf("after %v seconds: %s", after, log.String())
		}
		for requested, want := range map[float64]float64{0: 0, 0.5: 30, 1: 30, 30: 30, 90: 90} {
			var list api.JobList
			if code, text := post(t, n, "/v1/job", api.JobAction{Action: "auto-replace", AutoReplaceSeconds: &requested}, &list); code != 200 || list.AutoReplaceSeconds != want {
				t.Errorf("%v seconds: %d %s", requested, code, text)
			}
		}
	})
}
