package security

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestGatewayOnSocketServesNoKeysOverHTTP(t *testing.T) {
	t.Parallel()
	s := newSite(t, 1)
	const ofNode = "--http=127.0.0.1:11081"
	s.startNode(0, ofNode)
	s.run(0, "set", "cart:1", "apples", ofNode)
	args := []string{"gateway", "--join", "127.0.0.1:11011", "--listen", filepath.Join(socketDir(t), "s"),
		"--socket-mode", "0660"}
	gateway := s.launch(0, args...)
	gateway.AwaitLog(t, serving)
	s.await(0, "ready", "health")
	s.run(0, "status")
	for _, command := range []string{"get cart:1", "set cart:1 pears", "keys", "delete --prefix cart: --yes"} {
		s.expectRefusal(0, "--http-keys", strings.Fields(command)...)
	}

	gateway.StopGracefully(t)
	s.launch(0, append(args, "--http-keys")...).AwaitLog(t, serving)
	s.await(0, "apples", "get", "cart:1")
}

// socketDir returns a directory whose path is short enough for a Unix socket.
func socketDir(t *testing.T) string {
	dir, err := os.MkdirTemp("", "socket")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	return dir
}
