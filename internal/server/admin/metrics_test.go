package admin

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/internal/server/frontend"
	"unkai/internal/telemetry/stat"
	"unkai/internal/test/frontendtest"
)

var (
	samplePattern  = regexp.MustCompile(`^([a-z_:][a-z0-9_:]*)(\{(?:[a-z_]+="(?:[^"\\]|\\.)*",?)*\})? (\S+)$`)
	commentPattern = regexp.MustCompile(`^# (HELP|TYPE) ([a-z_:][a-z0-9_:]*) (.+)$`)
)

// parseMetrics strictly parses the Prometheus text format into name{labels} → value.
func parseMetrics(t *testing.T, text string) (samples map[string]float64, types map[string]string) {
	t.Helper()
	samples, types = map[string]float64{}, map[string]string{}
	helped := map[string]bool{}
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		if m := commentPattern.FindStringSubmatch(line); m != nil {
			if m[1] == "HELP" {
				helped[m[2]] = true
			} else {
				types[m[2]] = m[3]
			}
			continue
		}
		m := samplePattern.FindStringSubmatch(line)
		if m == nil {
			t.Fatalf("not a line of metrics: %q", line)
		}
		v, err := strconv.ParseFloat(m[3], 64)
		if err != nil {
			t.Fatalf("%q: %v", line, err)
		}
		if _, twice := samples[m[1]+m[2]]; twice {
			t.Fatalf("%s%s comes twice", m[1], m[2])
		}
		samples[m[1]+m[2]] = v
	}
	for name := range types {
		if !helped[name] {
			t.Errorf("%s has no help", name)
		}
	}
	return samples, types
}

func TestMetrics(t *testing.T) {
	w := doRequest(newServer(fixedStatus(servingStatus())), "GET", "/metrics")
	if w.Code != 200 || !strings.HasPrefix(w.Header().Get("Content-Type"), "text/plain") {
		t.Fatalf("%d %v", w.Code, w.Header())
	}
	samples, types := parseMetrics(t, w.Body.String())
	want := map[string]float64{
		"unkai_ready": 1,
		`unkai_info{node="0000000000000abc",store="disk",sync="always",version="1.2.3"}`: 1,
		"unkai_epoch": 5, "unkai_incarnation": 4,
		"unkai_survives_writes_nodes": 40, "unkai_buckets_without_write_quorum": 41,
		"unkai_survives_reads_nodes": 42, "unkai_buckets_without_read_quorum": 43, "unkai_buckets": 44, "unkai_buckets_moving": 45,
		"unkai_nodes_away": 2, "unkai_managers": 3, "unkai_managers_alive": 46, "unkai_restart_safe": 1,
		`unkai_peer_up{peer="0000000000000def"}`: 1, `unkai_peer_round_trip_seconds{peer="0000000000000def"}`: 0.5,
		`unkai_peer_open{peer="0000000000000def"}`: 50, `unkai_peer_waiting_bytes{peer="0000000000000def"}`: 51,
		`unkai_peer_questions_total{peer="0000000000000def"}`: 52, `unkai_peer_refused_total{peer="0000000000000def"}`: 53,
		`unkai_peer_timeouts_total{peer="0000000000000def"}`: 54, `unkai_peer_lost_total{peer="0000000000000def"}`: 55,
		`unkai_peer_connects_total{peer="0000000000000def"}`: 56, `unkai_peer_received_bytes_total{peer="0000000000000def"}`: 57,
		`unkai_peer_sent_bytes_total{peer="0000000000000def"}`: 58,
		"unkai_job_running": 1, "unkai_job_planned_replicas": 80, "unkai_job_planned_bytes": 81, "unkai_job_moved_replicas": 82,
		"unkai_job_moved_bytes": 83, "unkai_job_left_seconds": 84.5, "unkai_job_bytes_per_second": 85.5,
		`unkai_tombstones_waiting{peer="a",why="away"}`: 105, `unkai_tombstones_waiting_bytes{peer="a",why="away"}`: 106,
	}
	for name, v := range want {
		if got, ok := samples[name]; !ok || got != v {
			t.Errorf("%s is %v (present: %v), want %v", name, got, ok, v)
		}
	}
	for name := range samples {
		base, _, _ := strings.Cut(name, "{")
		if !strings.HasPrefix(name, "unkai_") {
			continue
		}
		if _, ok := want[name]; !ok && samples[name] != 0 {
			t.Errorf("%s is %v and not expected", name, samples[name])
		}
		if kind := types[base]; (kind == "counter") != strings.HasSuffix(base, "_total") {
			t.Errorf("%s is a %s", base, kind)
		}
	}
	for _, name := range []string{"go_goroutines", "process_resident_memory_bytes", "process_open_fds"} {
		if samples[name] <= 0 {
			t.Errorf("%s is %v", name, samples[name])
		}
	}
}

// Every memcached stat maps to exactly one metric.
func TestEveryCountHasAMetric(t *testing.T) {
	var all stat.Set
	frontendtest.New(frontend.Config{Now: func() int64 { return 0 }}).Report(&all)
	counts := 0
	for _, v := range all {
		s := servingStatus()
		s.Stats = stat.Set{v}
		clients, _ := s.Stats.Object()["clients"].(map[string]any)
		if clients["counts"] == nil {
			continue
		}
		counts++
		v.Value = int64(-1)
		samples, _ := parseMetrics(t, doRequest(newServer(fixedStatus(s)), "GET", "/metrics").Body.String())
		found := 0
		for _, sample := range samples {
			if sample == -1 {
				found++
			}
		}
		if found != 1 {
			t.Errorf("%v maps to %d metrics, want 1", clients["counts"], found)
		}
	}
	if want := len(frontend.CommandCounts{}); counts != want {
		t.Errorf("found %d counts, want %d", counts, want)
	}
}

// A starting or stopping node omits its metrics, because zeros would look like data loss.
func TestMetricsWhileStarting(t *testing.T) {
	s := servingStatus()
	s.Ready, s.State = false, "starting"
	samples, _ := parseMetrics(t, doRequest(newServer(fixedStatus(s)), "GET", "/metrics").Body.String())
	for name, v := range samples {
		if !strings.HasPrefix(name, "unkai_") || strings.HasPrefix(name, "unkai_info{") {
			continue
		}
		if !slices.Contains([]string{"unkai_ready", "unkai_store_unusable", "unkai_in_minority"}, name) || v != 0 {
			t.Errorf("%s %v", name, v)
		}
	}
	if _, ok := samples["unkai_ready"]; !ok {
		t.Error("no unkai_ready")
	}
	s.Damage = "no store"
	samples, _ = parseMetrics(t, doRequest(newServer(fixedStatus(s)), "GET", "/metrics").Body.String())
	if samples["unkai_store_unusable"] != 1 {
		t.Error("a damaged node does not report unkai_store_unusable")
	}
}
