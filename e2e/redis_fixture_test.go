package e2e

import (
	"errors"
	"net"
	"strings"
	"testing"

	"unkai/internal/test/redistest"
)

func startNodeWithRedisClient(t *testing.T, flags ...string) (*process, *redistest.Client) {
	addr := freeAddr(t)
	node := newServerConfig(t, "disk", append(flags, "--redis", addr)...).start(t)
	return node, redistest.Dial(t, addr)
}

// sendRedisRequest returns an error if the request fails. Any other reply must start with want.
func sendRedisRequest(t *testing.T, c *redistest.Client, request, want string) error {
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

// queryOnce sends a request on a new connection. A failure starts with an exclamation mark.
func queryOnce(t *testing.T, addr string, args ...string) string {
	conn, err := net.Dial("tcp", addr)
	if err != nil {
		return "!" + err.Error()
	}
	defer conn.Close()
	return redistest.New(t, conn).Do(args...)
}

func awaitMasterAt(t *testing.T, sentinel, want string) {
	eventually(t, "the master is "+want, func() error {
		if info := queryOnce(t, sentinel, "INFO"); !strings.Contains(info, "status=ok,address="+want+",") {
			return errors.New(info)
		}
		return nil
	})
}
