package adminclient

import (
	"errors"
	"net/http"
	"net/http/httptest"
	"testing"

	"unkai/internal/api"
	"unkai/internal/connect/netclient"
)

func TestOtherClusterReceivesNoCredentials(t *testing.T) {
	serve := func(fingerprint string) string {
		s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if _, _, ok := r.BasicAuth(); ok {
				t.Errorf("%s received a password", r.URL)
			}
			w.Header().Set(api.ClusterHeader, fingerprint)
			w.WriteHeader(http.StatusServiceUnavailable)
		}))
		t.Cleanup(s.Close)
		return s.URL
	}
	c := Client{Login: &Login{Name: "ops", Password: "secret"}, Cluster: new(netclient.ClusterPin)}
	if _, _, err := c.SelectAddresses(t.Context(), []string{serve("1"), serve("3")}); !errors.Is(err, netclient.ErrOtherCluster) {
		t.Errorf("a list of two clusters: %v", err)
	}
	if _, _, err := c.At(serve("5")).Status(t.Context()); !errors.Is(err, netclient.ErrOtherCluster) {
		t.Errorf("a discovered address: %v", err)
	}
}
