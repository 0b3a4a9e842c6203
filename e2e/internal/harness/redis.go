package harness

import (
	"errors"
	"net"
	"strings"
	"testing"

	"unkai/internal/test/redistest"
)

// StartNodeWithRedisClient starts a standalone node with a Redis port, and connects to that port.
func StartNodeWithRedisClient(t *testing.T, flags ...string) (*Process, *redistest.Client) {
	addr := FreeAddr(t)
	node := NewServerConfig(t, "disk", append(flags, "--redis", addr)...).Start(t)
	return node, redistest.Dial(t, addr)
}

// SendRedisRequest sends a request whose words are separated by spaces. It returns an error if the request is in
// doubt or not applied. Any other reply must start with want.
func SendRedisRequest(t *testing.T, c *redistest.Client, request, want string) error {
	t.Helper()
	got := c.Do(strings.Fields(request)...)
	if strings.Contains(got, "ERR in doubt") || strings.Contains(got, "ERR not applied") {
		return errors.New(got)
	}
	if !strings.HasPrefix(got, want) {
		t.Errorf("%.80q: got %.200q, want %q", request, got, want)
	}
	return nil
}

// QueryOnce sends a Redis request on a new connection, and returns the reply. A failure starts with an
// exclamation mark.
func QueryOnce(t *testing.T, addr string, args ...string) string {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return "!" + err.Error()
	}
	defer conn.Close()
	return redistest.New(t, conn).Do(args...)
}

// AwaitMasterAt waits until a Sentinel port reports a healthy master at the address want.
func AwaitMasterAt(t *testing.T, sentinel, want string) {
	Eventually(t, "the master is "+want, func() error {
		if info := QueryOnce(t, sentinel, "INFO"); !strings.Contains(info, "status=ok,address="+want+",") {
			return errors.New(info)
		}
		return nil
	})
}
