package integration_test

import (
	"net/http"
	"testing"

	"unkai/internal/api"
	"unkai/internal/node"
)

// Without --http-hosts, a node checks the Host header only on loopback.
func TestHTTPThroughServiceName(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		for _, test := range []struct {
			address string // On the in-memory network
			hosts   []string
			want    int
		}{
			{"192.0.2.1:0", nil, http.StatusOK},
			{"192.0.2.1:0", []string{"other"}, http.StatusMisdirectedRequest},
			{"127.0.0.1:0", nil, http.StatusMisdirectedRequest},
			{"127.0.0.1:0", []string{"unkai-admin"}, http.StatusOK},
		} {
			n := startWith(t, func(c *node.Config) { c.HTTP, c.HTTPHosts = test.address, test.hosts })
			expectHTTPStatus(t, n, "unkai-admin:11080", "/v1/status", test.want)
		}
	})
}

func TestEmptyNodeIsNotReadyUntilItHoldsReplicas(t *testing.T) {
	runVirtual(t, func(t *testing.T) {
		_, all := startThreeMembers(t, node.StoreMemory)
		stop(t, all[2])
		empty := startWith(t, withManualAttach, all[0].PeerAddr())
		awaitReadyz(t, empty.HTTPAddr().String(), http.StatusOK, "ready")
		expectHTTPStatus(t, empty, "", "/readyz?replicas", http.StatusServiceUnavailable)
		expectHTTPStatus(t, all[0], "", "/readyz?replicas", http.StatusOK)

		var job api.Job
		replace := api.JobRequest{Kind: "replace", Nodes: []string{all[2].ID().String(), empty.ID().String()}}
		if code, text := post(t, empty, "/v1/jobs", replace, &job); code != http.StatusOK {
			t.Fatal(text)
		}
		awaitJobEnd(t, empty, job.ID)
		expectHTTPStatus(t, empty, "", "/readyz?replicas", http.StatusOK)
	})
}
