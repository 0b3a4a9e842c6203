package admin

import (
	"os"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"unkai/internal/process/stats"
	"unkai/internal/server/frontend"

	"github.com/prometheus/client_golang/prometheus"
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
		"unkai_store_items": 10, "unkai_store_tombstones": 11, "unkai_store_items_bytes": 12,
		"unkai_store_used_bytes": 13, "unkai_store_limit_bytes": 14, "unkai_store_full": 0,
		"unkai_store_damaged_records_total": 15, "unkai_store_syncs_total": 16, "unkai_store_writes_total": 17,
		"unkai_store_cache_hits_total": 18, "unkai_store_cache_misses_total": 19, "unkai_store_cache_bytes": 20,
		"unkai_connections": 21, "unkai_connections_limit": 22, "unkai_connections_accepted_total": 23,
		"unkai_connections_rejected_total": 24, "unkai_received_bytes_total": 25, "unkai_sent_bytes_total": 26,
		`unkai_commands_total{command="get"}`:                55,
		`unkai_results_total{command="get",result="hit"}`:    27,
		`unkai_results_total{command="get",result="miss"}`:   28,
		`unkai_results_total{command="cas",result="exists"}`: 29,
		"unkai_connections_idle_closed_total":                34, "unkai_connections_panicked_total": 35,
		"unkai_connections_failure_closed_total": 107,
		"unkai_buffers_refused_total":            36, "unkai_operations_failed_total": 37, "unkai_buffers_bytes": 38,
		"unkai_operations_shared_total": 30, "unkai_items_expired_total": 31,
		"unkai_rounds_retried_total": 32, "unkai_operations_timeout_total": 33,
		"unkai_operations_in_doubt_total": 39, "unkai_survives_writes_nodes": 40, "unkai_buckets_without_write_quorum": 41,
		"unkai_survives_reads_nodes": 42, "unkai_buckets_without_read_quorum": 43, "unkai_buckets": 44, "unkai_buckets_moving": 45,
		"unkai_nodes_away": 2, "unkai_managers": 3, "unkai_managers_alive": 46, "unkai_restart_safe": 1,
		`unkai_peer_up{peer="0000000000000def"}`: 1, `unkai_peer_round_trip_seconds{peer="0000000000000def"}`: 0.5,
		`unkai_peer_open{peer="0000000000000def"}`: 50, `unkai_peer_waiting_bytes{peer="0000000000000def"}`: 51,
		`unkai_peer_questions_total{peer="0000000000000def"}`: 52, `unkai_peer_refused_total{peer="0000000000000def"}`: 53,
		`unkai_peer_timeouts_total{peer="0000000000000def"}`: 54, `unkai_peer_lost_total{peer="0000000000000def"}`: 55,
		`unkai_peer_connects_total{peer="0000000000000def"}`: 56, `unkai_peer_received_bytes_total{peer="0000000000000def"}`: 57,
		`unkai_peer_sent_bytes_total{peer="0000000000000def"}`: 58,
		"unkai_manager": 1, "unkai_manager_lead": 1, "unkai_manager_lead_since_seconds": 60.5, "unkai_manager_rounds_total": 61,
		"unkai_topologies_total": 62, "unkai_epoch_since_seconds": 63.5,
		"unkai_operations_running": 70, "unkai_operations_refused_total": 71, "unkai_operations_sent_total": 72,
		"unkai_operations_rerouted_total": 73, "unkai_rounds_prepared_total": 74, "unkai_reads_hedged_total": 75, "unkai_moved_keys_total": 76,
		"unkai_job_running": 1, "unkai_job_planned_replicas": 80, "unkai_job_planned_bytes": 81, "unkai_job_moved_replicas": 82,
		"unkai_job_moved_bytes": 83, "unkai_job_left_seconds": 84.5, "unkai_job_bytes_per_second": 85.5,
		"unkai_copy_bytes_per_second": 110, "unkai_copy_limit_bytes_per_second": 111, "unkai_copy_strain": 1.5,
		"unkai_unreconciled": 90, "unkai_repair_oldest_seconds": 91, "unkai_repair_equal_total": 92, "unkai_repair_different_total": 93,
		"unkai_repair_adopted_total": 94, "unkai_repair_brought_total": 95, "unkai_repair_settled_total": 96, "unkai_repair_failed_total": 97,
		"unkai_repair_bytes_total": 98, "unkai_purged_total": 99, "unkai_damaged_keys": 100, "unkai_repair_healed_total": 101,
		"unkai_scrub_records_total": 102, "unkai_scrub_passes_total": 103, "unkai_scrub_damaged_total": 104,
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

// Every memcached stat maps to exactly one metric, and every labeled metric refers to an existing
// stat.
func TestEveryCountHasAMetric(t *testing.T) {
	s := servingStatus()
	s.Clients = stats.Clients(frontend.New(frontend.Config{Now: func() int64 { return 0 }}), 0)
	for name := range s.Clients.Counts {
		s.Clients.Counts[name] = -1
		samples, _ := parseMetrics(t, doRequest(newServer(fixedStatus(s)), "GET", "/metrics").Body.String())
		s.Clients.Counts[name] = 0
		found := 0
		for _, v := range samples {
			if v == -1 {
				found++
			}
		}
		if found != 1 {
			t.Errorf("%s maps to %d metrics, want 1", name, found)
		}
	}
	for _, l := range labeledCounts {
		if _, ok := s.Clients.Counts[l.count]; !ok {
			t.Errorf("the stat %s does not exist", l.count)
		}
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

// The reference page is generated from a scrape, which misses a metric that is exported only in
// a state that the generator does not set up.
func TestEveryMetricIsDescribed(t *testing.T) {
	page, err := os.ReadFile("../../../docs/reference/METRICS.md")
	if err != nil {
		t.Fatal(err)
	}
	descs := make(chan *prometheus.Desc)
	go func() {
		collector(nil).Describe(descs)
		close(descs)
	}()
	metricName := regexp.MustCompile(`unkai_\w+`)
	for desc := range descs {
		if name := metricName.FindString(desc.String()); !strings.Contains(string(page), "| `"+name+"` |") {
			t.Errorf("docs/reference/METRICS.md lacks %s: regenerate it, or extend fullStatus in internal/cli", name)
		}
	}
}
