package admin

import (
	"io"
	"log/slog"
	"net"
	"net/http"
	"testing"

	"unkai/internal/telemetry/latency"
)

func TestMetricsPortServesNothingElse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	s := StartMetrics(l, Config{Status: fixedStatus(servingStatus()), Cluster: fakeCluster{}, Log: slog.New(slog.DiscardHandler)}, func(err error) { t.Error(err) })
	defer func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	}()
	for _, c := range []struct {
		method, path, host string
		want               int
	}{
		{"GET", "/metrics", "", 200}, {"GET", "/healthz", "", 200}, {"HEAD", "/readyz", "", 200}, {"GET", "/", "", 200},
		{"GET", "/readyz", "other.example", 200}, {"GET", "/metrics", "other.example", 421},
		{"GET", "/v1/status", "", 404}, {"GET", "/v1/nodes", "", 404}, {"PUT", "/v1/keys/k", "", 404},
		{"GET", "/debug/pprof/", "", 404}, {"GET", "/metrics/../v1/status", "", 404},
	} {
		req, err := http.NewRequestWithContext(t.Context(), c.method, "http://"+l.Addr().String()+c.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host, req.Close = c.host, true
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		body, err := io.ReadAll(resp.Body)
		if closeErr := resp.Body.Close(); err != nil || closeErr != nil || resp.StatusCode != c.want {
			t.Errorf("%+v: got %d %.80q, errors %v and %v", c, resp.StatusCode, body, err, closeErr)
		}
	}
}

func TestHistogramsAndTimestamps(t *testing.T) {
	const backup = "unkai_backup_last_success_timestamp_seconds"
	s := servingStatus()
	samples, _ := parseMetrics(t, doRequest(newServer(fixedStatus(s)), "GET", "/metrics").Body.String())
	if v, ok := samples[backup]; ok {
		t.Errorf("an unknown backup time is exported as %v", v)
	}
	var sets latency.Snapshot
	sets.Counts[0], sets.Counts[3], sets.Counts[len(sets.Counts)-1], sets.Seconds = 1, 2, 4, 80.5
	s.Stats.Add(sets).Metric("request_duration_seconds", "Help.", "operation", "set")
	s.LastBackupAt = 1500
	samples, _ = parseMetrics(t, doRequest(newServer(fixedStatus(s)), "GET", "/metrics").Body.String())
	for name, want := range map[string]float64{
		`unkai_request_duration_seconds_bucket{operation="set",le="0.0005"}`: 1,
		`unkai_request_duration_seconds_bucket{operation="set",le="10"}`:     3,
		`unkai_request_duration_seconds_bucket{operation="set",le="+Inf"}`:   7,
		`unkai_request_duration_seconds_sum{operation="set"}`:                80.5,
		backup: 1.5,
	} {
		if got, ok := samples[name]; !ok || got != want {
			t.Errorf("%s is %v (present: %v), want %v", name, got, ok, want)
		}
	}
}
