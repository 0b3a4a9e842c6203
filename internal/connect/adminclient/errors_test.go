package adminclient

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"syscall"
	"testing"
)

// A server that does not speak HTTP can respond or hang up before, during or after the write of
// the request. net/http reports each order with a different error.
func TestEveryErrorOfANonHTTPServerGetsAdvice(t *testing.T) {
	for order, cause := range map[string]error{
		"responds before the write":   &net.OpError{Op: "write", Net: "tcp", Err: net.ErrClosed},
		"responds before the request": fmt.Errorf("readLoopPeekFailLocked: %w", error(nil)),
		"responds after the write":    errors.New(`malformed HTTP response "ERROR"`),
		"hangs up before the request": errors.New("http: server closed idle connection"),
		"hangs up before the write":   &net.OpError{Op: "write", Net: "tcp", Err: syscall.EPIPE},
		"hangs up without reading":    &net.OpError{Op: "read", Net: "tcp", Err: syscall.ECONNRESET},
		"hangs up after reading":      io.EOF,
	} {
		err := explainRequestError(DefaultAddress, &url.Error{Op: "Get", Err: cause})
		if !errors.As(err, new(notHTTPError)) {
			t.Errorf("the server %s: %v", order, err)
		}
	}
}
