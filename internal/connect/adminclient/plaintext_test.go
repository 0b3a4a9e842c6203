package adminclient

import (
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
)

func TestPasswordIsNotSentInPlaintextToPortThatRequiresTLS(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Header.Get("Authorization") != "" {
			t.Error("the password was sent")
		}
		w.Header().Set(api.CodeHeader, string(errcode.TLSRequired))
		w.WriteHeader(http.StatusBadRequest)
	}))
	defer server.Close()
	_, port, _ := net.SplitHostPort(server.Listener.Addr().String())
	// The wildcard address reaches this host, but is not a loopback address.
	client := Client{Address: "0.0.0.0:" + port, Login: &Login{Name: "admin", Password: "secret"}}
	if _, _, err := client.Status(t.Context()); err == nil || !strings.Contains(err.Error(), "--tls-ca") {
		t.Errorf("got %v", err)
	}
}
