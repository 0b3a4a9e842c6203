package peer

import (
	"context"
	"fmt"
	"net"

	"unkai/internal/core/kv"
)

// HandshakeError means that a process accepted a connection but did not complete the handshake.
type HandshakeError struct {
	Addr string
	Node kv.NodeID // 0 if the process sent no hello
	Err  error
}

func (e *HandshakeError) Error() string { return fmt.Sprintf("handshake with %s: %v", e.Addr, e.Err) }

func (e *HandshakeError) Unwrap() error { return e.Err }

// IdentifyListener reports whether a process listens at a peer address, and returns its node ID. It needs no
// credentials. The ID is 0 if the process requires TLS, or does not respond before ctx ends. It only exchanges
// hellos. classDiscover tells the listener that no calls follow.
func IdentifyListener(ctx context.Context, addr string) (id kv.NodeID, isListening bool) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
	if err != nil {
		return 0, false
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.Close() })()
	const anonymous = 2 // Generated node IDs are odd
	local := hello{minVersion: oldestVersion, maxVersion: newestVersion, class: classDiscover, self: anonymous}
	if _, err := c.Write(local.appendTo(nil)); err != nil {
		return 0, true
	}
	remote, _ := readHello(c) // The hello is zero after an error
	return remote.self, true
}
