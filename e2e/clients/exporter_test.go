package clients

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"unkai/e2e/internal/harness"
	"unkai/internal/test/testenv"
)

// The Prometheus memcached exporter can scrape a node.
func TestExporter(t *testing.T) {
	t.Parallel()
	program := testenv.RequireProgram(t, "memcached_exporter", "none; .ci/run tools installs it")
	harness.ForEachServer(t, func(t *testing.T, p *harness.Process) {
		harness.Connect(t, p).ExpectReply(t, "flush_all\r\nset k 0 0 1\r\nx\r\nset l 0 0 1\r\nx\r\nget k\r\ndelete l\r\n", "OK\nSTORED\nSTORED\nVALUE k 0 1\nx\nEND\nDELETED")
		addr := harness.FreeAddr(t)
		e := harness.StartProcess(t, "the exporter", program, "--memcached.address="+p.Addr, "--web.listen-address="+addr)
		var page string
		harness.Eventually(t, "the exporter responds", func() error {
			if e.HasExited() {
				t.Fatalf("the exporter exited:\n%s", e.Output)
			}
			client := http.Client{Timeout: harness.WaitTimeout}
			resp, err := client.Get("http://" + addr + "/metrics")
			if err != nil {
				return err
			}
			defer resp.Body.Close()
			b, err := io.ReadAll(resp.Body)
			page = fmt.Sprintf("\n%s\n%s", resp.Status, b)
			return err
		})
		for _, want := range []string{
			`up 1`,
			`commands_total{command="set",status="hit"} 2`,
			`commands_total{command="get",status="hit"} 1`,
			`commands_total{command="delete",status="hit"} 1`,
			`commands_total{command="flush",status="hit"} 1`,
			`current_items 1`,
			`items_total 2`,
			`items_evicted_total 0`,
			`max_connections 1024`,
		} {
			if !strings.Contains(page, "\nmemcached_"+want+"\n") {
				t.Errorf("there is no memcached_%s in\n%.2000s\n%s", want, page, e.Output)
			}
		}
	})
}
