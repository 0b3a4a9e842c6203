package cli

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"unkai/internal/api"
	"unkai/internal/certs"
	"unkai/internal/node"
)

const (
	requestTimeout  = 5 * time.Second
	maxResponseSize = 16 << 20 // Bytes; a plan for many nodes is large
)

// response is what a node's HTTP address returned.
type response struct {
	status int
	code   api.Code // of an error; inferred where the CLI needs it and an earlier release sent none
	body   []byte
}

// fetch sends a request to a node's HTTP address and reads the response.
func fetch(ctx context.Context, method, address, path string, body []byte) (response, error) {
	resp, err := request(ctx, method, address, path, body)
	if err != nil {
		return response{}, err
	}
	defer resp.Body.Close()
	r := response{status: resp.StatusCode, code: api.Code(resp.Header.Get(api.CodeHeader))}
	r.body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseSize+1))
	if err == nil && len(r.body) > maxResponseSize {
		err = fmt.Errorf("the response is longer than %d bytes", maxResponseSize)
	}
	if err != nil {
		return response{}, explainRequestError(address, err)
	}
	switch {
	case r.code != "":
	case r.status == http.StatusConflict:
		r.code = api.InferConflictCode(string(r.body))
	case r.status == http.StatusBadRequest && resp.TLS == nil && strings.Contains(string(r.body), certs.TLSRequiredMessage):
		r.code = api.CodeTLSRequired
	}
	if r.code == api.CodeTLSRequired {
		return response{}, fmt.Errorf("the node at %s requires TLS: pass its CA certificate with --tls-ca FILE", address)
	}
	return r, nil
}

// ask is fetch for callers that need no error code.
func ask(ctx context.Context, method, address, path string, body []byte) (status int, resp []byte, err error) {
	r, err := fetch(ctx, method, address, path, body)
	return r.status, r.body, err
}

// send sends a request and returns the response with its body unread. It ignores proxies that the
// environment configures. Its errors tell the operator what to check.
func request(ctx context.Context, method, address, path string, body []byte) (*http.Response, error) {
	address, secure := strings.CutPrefix(address, "https://")
	address = strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/") // Accept a URL copied from a browser
	if err := checkAddresses("http", node.DefaultConfig().HTTP, address); err != nil {
		return nil, err
	}
	l, authenticate := loginOf(ctx)
	if authenticate {
		var err error
		if secure, err = l.checkDestination(address, secure); err != nil {
			return nil, err
		}
	}
	tlsConfig, err := clientTLS(ctx, secure)
	if err != nil {
		return nil, err
	}
	scheme := "http://"
	if tlsConfig != nil {
		scheme = "https://"
	}
	r, err := http.NewRequestWithContext(ctx, method, scheme+address+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("request to the node at %s failed: %w", address, err)
	}
	if body != nil {
		r.Header.Set("Content-Type", "application/json")
	}
	if authenticate {
		r.SetBasicAuth(l.name, l.password)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: tlsConfig}}
	if authenticate || path == usersPath { // a redirect would take a password to another server
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
	resp, err := client.Do(r)
	if err != nil {
		return nil, explainRequestError(address, err)
	}
	return resp, nil
}

// checkAddresses returns a usage error for the setting name unless every address is HOST:PORT.
func checkAddresses(name, example string, addresses ...string) error {
	for _, address := range addresses {
		if _, _, err := net.SplitHostPort(address); err != nil {
			return usageError{fmt.Errorf("%s: %q is not HOST:PORT, as in %s", name, address, example)}
		}
	}
	return nil
}

// explainRequestError turns a transport error into advice for the operator.
func explainRequestError(address string, err error) error {
	var urlErr *url.Error // Its text repeats the address
	if errors.As(err, &urlErr) {
		err = urlErr.Err
	}
	if reason := explainTLSError(address, err); reason != nil {
		return reason
	}
	switch {
	case errors.Is(err, syscall.ECONNREFUSED) && isLoopback(address):
		return fmt.Errorf("no node is listening at %s (connection refused): start one with 'unkai serve%s', or pass another node's address with --http", address, httpFlagFor(address))
	case errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("no node is listening at %s (connection refused): check that it is running and that its --http address is not the default, which is loopback only", address)
	case errors.Is(err, context.DeadlineExceeded):
		return fmt.Errorf("the node at %s did not respond in time: it may be stalled or unreachable; pass another node's address with --http", address)
	case errors.Is(err, io.EOF), errors.Is(err, syscall.ECONNRESET), errors.Is(err, syscall.EPIPE),
		strings.Contains(err.Error(), "malformed HTTP"),
		strings.Contains(err.Error(), "server closed"), strings.Contains(err.Error(), "readLoopPeek"): // Closed before the request was sent
		return fmt.Errorf("the server at %s does not speak HTTP: pass a node's --http address, not its --listen or --peer address", address)
	}
	return fmt.Errorf("request to the node at %s failed: %w", address, err)
}

// httpFlagFor returns the --http flag that a suggested command needs to reach address, if any.
func httpFlagFor(address string) string {
	if address == node.DefaultConfig().HTTP {
		return ""
	}
	return " --http " + address
}

// get decodes the JSON at path into v, and returns the raw body.
func page(ctx context.Context, address, path string, v any) ([]byte, error) {
	code, body, err := ask(ctx, http.MethodGet, address, path, nil)
	return decodeResponse(address, code, body, err, v)
}

// post sends v as JSON, decodes the response into resp, and returns the raw body. Status 400
// becomes a usageError and 409 a conflictError.
func post(ctx context.Context, address, path string, v, resp any) ([]byte, error) {
	text, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("request to the node at %s failed: %w", address, err)
	}
	r, err := fetch(ctx, http.MethodPost, address, path, text)
	said := strings.TrimSpace(string(r.body))
	switch r.status {
	case http.StatusBadRequest:
		return nil, usageError{errors.New(strings.TrimPrefix(said, api.ErrBadRequest.Error()+": "))}
	case http.StatusConflict:
		return nil, conflictError{api.WithCode(r.code, errors.New(strings.TrimPrefix(said, api.ErrConflict.Error()+": ")))}
	}
	return decodeResponse(address, r.status, r.body, err, resp)
}

// decodeResponse decodes a successful response into v, or returns an error for its status.
func decodeResponse(address string, code int, body []byte, err error, v any) ([]byte, error) {
	if err != nil {
		return nil, err
	}
	if code == http.StatusNotFound {
		return nil, fmt.Errorf("the server at %s does not have this route: if it is a node, it runs an earlier release; use a node that runs this release", address)
	}
	if code == http.StatusUnauthorized {
		return nil, fmt.Errorf("authentication failed at %s (%s): pass a file that contains NAME:PASSWORD with --login, such as the file login in the node's data directory", address, strings.TrimSpace(string(body)))
	}
	if code != http.StatusOK {
		return nil, fmt.Errorf("the node at %s returned %d %s: %s", address, code, http.StatusText(code), strings.TrimSpace(string(body)))
	}
	if err := json.Unmarshal(body, v); err != nil {
		return nil, fmt.Errorf("the response from %s is not from an Unkai node: %w", address, err)
	}
	return body, nil
}
