package memcached

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
)

func TestHTTPAdminEndpoints(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		p := harness.NewServerConfig(t, store).Start(t)
		harness.Connect(t, p).ExpectReply(t, "set k 0 0 1\r\nx\r\nget k\r\n", "STORED\nVALUE k 0 1\nx\nEND")
		for _, path := range []string{"/healthz", "/readyz"} {
			if code, body := p.HTTPGet(t, path); code != http.StatusOK {
				t.Errorf("%s: %d %s", path, code, body)
			}
		}
		code, body := p.HTTPGet(t, "/v1/status")
		var status map[string]any
		if err := json.Unmarshal([]byte(body), &status); code != http.StatusOK || err != nil || len(status) == 0 {
			t.Errorf("/v1/status: %d %v\n%s", code, err, body)
		}
		code, body = p.HTTPGet(t, "/metrics")
		if code != http.StatusOK || !strings.Contains(body, "# TYPE unkai_") || !strings.Contains(body, "go_goroutines") {
			t.Errorf("/metrics: %d\n%.2000s", code, body)
		}
		if code, _ := p.HTTPGet(t, "/nonsense"); code != http.StatusNotFound {
			t.Errorf("/nonsense: %d", code)
		}
	})
}

// The stats command reports the counters that memcached monitoring tools read.
func TestStats(t *testing.T) {
	t.Parallel()
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		conn := harness.Connect(t, p)
		conn.MustRequest(t, "set a 0 0 1\r\n1\r\nset b 0 0 1\r\nx\r\nget a\r\nget none\r\nincr a 1\r\nincr none 1\r\ndecr a 1\r\ndelete b\r\ndelete none\r\ntouch a 0\r\ncas a 0 0 1 1\r\nx\r\n")
		for name, want := range map[string]string{
			"pid": fmt.Sprint(p.Cmd.Process.Pid), "pointer_size": "64", "curr_items": "1",
			"cmd_set": "3", "get_hits": "1", "incr_hits": "1", "incr_misses": "1", "decr_hits": "1", "decr_misses": "0",
			"delete_hits": "1", "delete_misses": "1", "touch_hits": "1", "touch_misses": "0", "cas_badval": "1", "cas_hits": "0",
			"evictions": "0",
		} {
			if got := conn.ReadStat(t, name); got != want {
				t.Errorf("%s is %s, want %s", name, got, want)
			}
		}
		for _, name := range []string{
			"uptime", "time", "version", "rusage_user", "rusage_system", "max_connections", "curr_connections", "total_connections",
			"cmd_get", "cmd_flush", "cmd_touch", "get_misses", "cas_misses", "bytes_read", "bytes_written", "limit_maxbytes", "threads",
			"total_items", "bytes",
		} {
			if conn.ReadStat(t, name) == "" {
				t.Errorf("%s is empty", name)
			}
		}
		if p.HTTPAddr == "" {
			return // The remaining checks apply only to unkai
		}
		for _, name := range []string{
			"kai_node", "kai_quorum", "kai_buckets", "kai_vnodes", "kai_store", "kai_curr_nodes", "kai_unreconciled",
		} {
			if conn.ReadStat(t, name) == "" {
				t.Errorf("%s is empty", name)
			}
		}
		conn.ExpectReply(t, "stats reset\r\n", "RESET")
		if got := conn.ReadStat(t, "incr_hits"); got != "0" {
			t.Errorf("incr_hits is %s after a reset", got)
		}
		for _, request := range []string{"stats settings\r\n", "stats items\r\n", "stats slabs\r\n"} {
			for line := range strings.Lines(conn.MustRequest(t, request)) {
				if line = strings.TrimSpace(line); line != "END" && len(strings.Fields(line)) < 3 || line != "END" && !strings.HasPrefix(line, "STAT ") {
					t.Errorf("%q: unexpected reply line %q", request, line)
				}
			}
		}
	})
}

// --max-value lowers or raises the value size limit.
func TestMaxValue(t *testing.T) {
	t.Parallel()
	harness.ForEachStore(t, func(t *testing.T, store string) {
		for _, limit := range []int{100_000, 4 << 20} {
			p := harness.NewServerConfig(t, store, "--max-value", fmt.Sprint(limit)).Start(t)
			conn := harness.Connect(t, p)
			fits := strings.Repeat("f", limit)
			conn.ExpectReply(t, fmt.Sprintf("set k 3 0 %d\r\n%s\r\n", limit, fits), "STORED")
			conn.ExpectReply(t, "get k\r\n", fmt.Sprintf("VALUE k 3 %d\n%s\nEND", limit, fits))
			conn.ExpectReply(t, fmt.Sprintf("set l 0 0 %d\r\n%sx\r\n", limit+1, fits), "SERVER_ERROR object too large for cache")
			conn.ExpectReply(t, fmt.Sprintf("ms l %d\r\n%sx\r\n", limit+1, fits), "SERVER_ERROR object too large for cache")
			conn.ExpectReply(t, "get l\r\n", "END")
		}
	})
}
