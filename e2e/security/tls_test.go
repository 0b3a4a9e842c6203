package security

import (
	"strings"
	"testing"
)

func TestGatewayWithCertificateRequiresTLSFromOtherHosts(t *testing.T) {
	t.Parallel()
	s := newSite(t, 2)
	node, host := s.network.HostIP(0), s.network.HostIP(1)
	s.run(0, "init", s.path("cluster"), "--nodes", node, "--gateways", host)
	s.startNode(0, "--config", s.path("cluster/"+node+"/node.toml"))
	args := []string{"gateway", "--config", s.path("cluster/" + host + "/gateway.toml"), "--http", ":11080"}
	gateway := s.launch(1, args...)
	gateway.AwaitLog(t, serving)
	s.await(1, "ready", "health")
	url := "http://" + gateway.HTTPAddr + "/readyz"
	if _, body := get(t, url, ""); !strings.Contains(body, "TLS") {
		t.Errorf("got %q", body)
	}

	gateway.StopGracefully(t)
	s.launch(1, append(args, "--tls-optional", "http")...).AwaitLog(t, serving)
	if _, body := get(t, url, ""); !strings.Contains(body, "ready") {
		t.Errorf("with --tls-optional: got %q", body)
	}
}
