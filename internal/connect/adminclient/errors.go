package adminclient

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"

	"unkai/internal/core/errcode"
	"unkai/internal/security/certs"
)

// This file turns HTTP and network failures into errors that tell an operator what to check. The error
// types let a command tell an invalid request from one that the cluster's state forbids.

// InvalidError reports an invalid client setting, or a request that a node rejected with status 400, for
// example because it names an unknown node.
type InvalidError struct{ error }

func (e InvalidError) Unwrap() error { return e.error }

// ConflictError reports a request that the cluster's current state does not allow.
type ConflictError struct{ error }

func (e ConflictError) Unwrap() error { return e.error }

// handshakeError reports a failed TLS handshake, so the server has not read the request.
type handshakeError struct{ error }

func (e handshakeError) Unwrap() error { return e.error }

// explainStatus returns the error for an unsuccessful response, with the response's code.
func explainStatus(address string, r Response) error {
	message := strings.TrimSpace(string(r.Body))
	var err error
	switch r.Status {
	case http.StatusNotFound:
		err = fmt.Errorf("the server at %s does not have this route: if it is a node, it runs an earlier release; use a node that runs this release",
			address)
		if strings.Contains(message, "--metrics port") {
			err = fmt.Errorf(
				"%s is a --metrics port, which serves only metrics and health checks: pass the server's --http address",
				address)
		}
	case http.StatusUnauthorized:
		err = fmt.Errorf("authentication failed at %s (%s): pass a file that contains NAME:PASSWORD with --login, such as the file login in the node's data directory",
			address, message)
	default:
		err = fmt.Errorf("the node at %s returned %d %s: %s", address, r.Status, http.StatusText(r.Status), message)
	}
	return errcode.Wrap(r.Code, err)
}

// explainRequestError turns a transport error into advice for the operator.
func explainRequestError(address string, err error) error {
	if urlErr, ok := errors.AsType[*url.Error](err); ok {
		err = urlErr.Err // The text of urlErr repeats the address
	}
	switch tlsReason := certs.ExplainError(err); {
	case errors.Is(err, http.ErrSchemeMismatch):
		return handshakeError{
			fmt.Errorf("the node at %s does not use TLS on that port: omit --tls-ca and https://", address),
		}
	case tlsReason != err: //nolint:errorlint // Tests identity, not wrapping
		return handshakeError{fmt.Errorf("TLS handshake with %s failed: %w", address, tlsReason)}
	case errors.Is(err, syscall.ECONNREFUSED) && IsLoopback(address):
		return fmt.Errorf("no node is listening at %s (connection refused): start one with 'unkai serve%s', or pass another node's address with --http",
			address, Client{Address: address}.HTTPFlag())
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no node is listening at %s (connection refused): it is stopped or restarting; "+
			"if it is running, set its --http to an address that other hosts can reach", address)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the node at %s did not respond in time: it may be stalled or unreachable; pass another node's address with --http",
			address)
	case isNotHTTP(err):
		return notHTTPError{address, err}
	}
	return fmt.Errorf("request to the node at %s failed: %w", address, err)
}

// isNotHTTP reports whether a request failed because the server hung up or sent something other
// than HTTP. The error depends on how far net/http had come with the request.
func isNotHTTP(err error) bool {
	// net/http closes the connection itself if bytes arrive before it has written the request.
	for _, closed := range []error{io.EOF, syscall.ECONNRESET, syscall.EPIPE, net.ErrClosed} {
		if errors.Is(err, closed) {
			return true
		}
	}
	// net/http does not export these errors.
	for _, text := range []string{"malformed HTTP", "server closed", "readLoopPeek"} {
		if strings.Contains(err.Error(), text) {
			return true
		}
	}
	return false
}

// notHTTPError reports that the server closed the connection or did not respond with HTTP.
type notHTTPError struct {
	address string
	cause   error
}

func (e notHTTPError) Error() string {
	return fmt.Sprintf(
		"the server at %s does not speak HTTP: pass a node's --http address, not its --listen or --peer address",
		e.address)
}
