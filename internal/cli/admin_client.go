package cli

import (
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"syscall"
	"time"

	"unkai/internal/api"
	"unkai/internal/backup"
	"unkai/internal/certs"
	"unkai/internal/cli/render"
	"unkai/internal/node"
)

const (
	// requestTimeout limits a request that only reads.
	requestTimeout = 5 * time.Second
	// changeTimeout limits how long the cluster may take to commit a change.
	changeTimeout = 20 * time.Second
	pollInterval  = 300 * time.Millisecond
	retryInterval = 250 * time.Millisecond
	// maxResponseSize is in bytes. A plan for many nodes is large.
	maxResponseSize = 16 << 20
)

// adminClient sends requests to the HTTP address of one node. It is a small value that holds no
// connection, so callers copy it freely.
type adminClient struct {
	address string
	login   *login      // nil without --login
	tls     certs.Files // zero without --tls-* flags
}

// at returns a client with the same credentials for another node.
func (c adminClient) at(address string) adminClient {
	c.address = address
	return c
}

// withLogin returns a client that authenticates as l, or not at all if l is nil.
func (c adminClient) withLogin(l *login) adminClient {
	c.login = l
	return c
}

// response is what a node's HTTP address returned.
type response struct {
	status int
	code   api.Code // of an error; inferred where the CLI needs it and an earlier release sent none
	body   []byte
}

// fetch sends a request to a node's HTTP address and reads the response.
func (c adminClient) fetch(ctx context.Context, method, path string, body []byte) (response, error) {
	resp, err := c.send(ctx, method, path, body)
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
		return response{}, explainRequestError(c.address, err)
	}
	switch {
	case r.code != "":
	case r.status == http.StatusConflict:
		r.code = api.InferConflictCode(string(r.body))
	case r.status == http.StatusBadRequest && resp.TLS == nil && strings.Contains(string(r.body), certs.TLSRequiredMessage):
		r.code = api.CodeTLSRequired
	}
	if r.code == api.CodeTLSRequired {
		return response{}, fmt.Errorf("the node at %s requires TLS: pass its CA certificate with --tls-ca FILE", c.address)
	}
	return r, nil
}

// send sends a request and returns the response with its body unread. It ignores proxies that the
// environment configures. Its errors tell the operator what to check.
func (c adminClient) send(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	address, secure := strings.CutPrefix(c.address, "https://")
	address = strings.TrimSuffix(strings.TrimPrefix(address, "http://"), "/") // Accept a URL copied from a browser
	if err := checkAddresses("http", node.DefaultConfig().HTTP, address); err != nil {
		return nil, err
	}
	if c.login != nil {
		var err error
		if secure, err = c.login.checkDestination(address, secure); err != nil {
			return nil, err
		}
	}
	tlsConfig, err := c.tlsConfig(secure)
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
	if c.login != nil {
		r.SetBasicAuth(c.login.name, c.login.password)
	}
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: tlsConfig}}
	if c.login != nil || path == usersPath { // a redirect would take a password to another server
		client.CheckRedirect = func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }
	}
	resp, err := client.Do(r)
	if err != nil {
		return nil, explainRequestError(address, err)
	}
	return resp, nil
}

// httpFlag returns the --http flag that a suggested command needs to reach this node, if any.
func (c adminClient) httpFlag() string {
	if c.address == node.DefaultConfig().HTTP {
		return ""
	}
	return " --http " + c.address
}

// get decodes the JSON at path into v, and returns the raw body.
func (c adminClient) get(ctx context.Context, path string, v any) ([]byte, error) {
	r, err := c.fetch(ctx, http.MethodGet, path, nil)
	if err != nil {
		return nil, err
	}
	return c.decodeResponse(r, v)
}

// getWithTimeout is get, limited to requestTimeout.
func (c adminClient) getWithTimeout(ctx context.Context, path string, v any) ([]byte, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	return c.get(ctx, path, v)
}

// getFrom is getWithTimeout for any node, in the form that the subpackages use.
func (c adminClient) getFrom(ctx context.Context, address, path string, v any) error {
	_, err := c.at(address).getWithTimeout(ctx, path, v)
	return err
}

// post sends v as JSON, decodes the response into resp, and returns the raw body. Status 400
// becomes a usageError and 409 a conflictError.
func (c adminClient) post(ctx context.Context, path string, v, resp any) ([]byte, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("request to the node at %s failed: %w", c.address, err)
	}
	r, err := c.fetch(ctx, http.MethodPost, path, body)
	if err != nil {
		return nil, err
	}
	message := strings.TrimSpace(string(r.body))
	switch r.status {
	case http.StatusBadRequest:
		return nil, usageError{errors.New(strings.TrimPrefix(message, api.ErrBadRequest.Error()+": "))}
	case http.StatusConflict:
		return nil, conflictError{api.WithCode(r.code, errors.New(strings.TrimPrefix(message, api.ErrConflict.Error()+": ")))}
	}
	return c.decodeResponse(r, resp)
}

func (c adminClient) decodeResponse(r response, v any) ([]byte, error) {
	address, code, body := c.address, r.status, r.body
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

// openStream sends a backup request and returns the body of its long response.
func (c adminClient) openStream(ctx context.Context, path string, body []byte) (io.ReadCloser, error) {
	resp, err := c.send(ctx, http.MethodPost, path, body)
	if err != nil {
		return nil, err
	}
	if resp.StatusCode == http.StatusOK {
		return resp.Body, nil
	}
	defer resp.Body.Close()
	reason, err := io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	if err != nil {
		return nil, explainRequestError(c.address, err)
	}
	_, err = c.decodeResponse(response{status: resp.StatusCode, body: reason}, nil)
	switch resp.StatusCode {
	case http.StatusBadRequest, http.StatusUnauthorized, http.StatusForbidden: // every node would respond the same
		err = backup.PermanentError{Err: err}
	}
	return nil, err
}

// tlsConfig returns the TLS configuration, or nil for plain connections. With always, as for an
// https:// address, it uses the system's CAs if there is no --tls-ca.
func (c adminClient) tlsConfig(always bool) (*tls.Config, error) {
	if c.tls == (certs.Files{}) && !always {
		return nil, nil
	}
	cfg, err := certs.ClientConfig(c.tls)
	if err != nil {
		return nil, usageError{err}
	}
	return cfg, nil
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
		return fmt.Errorf("no node is listening at %s (connection refused): start one with 'unkai serve%s', or pass another node's address with --http", address, adminClient{address: address}.httpFlag())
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

// explainTLSError explains a failed TLS handshake with a node. It returns nil for other errors.
func explainTLSError(address string, err error) error {
	if errors.Is(err, http.ErrSchemeMismatch) {
		return fmt.Errorf("the node at %s does not use TLS on that port: omit --tls-ca and https://", address)
	}
	if reason := certs.ExplainError(err); reason != err { //nolint:errorlint // Tests identity, not wrapping
		return fmt.Errorf("TLS handshake with %s failed: %w", address, reason)
	}
	return nil
}

// fetchNames returns the names of all nodes, or nil if the request fails.
func fetchNames(ctx context.Context, client adminClient) render.Names {
	var all api.NodeList
	if _, err := client.getWithTimeout(ctx, "/v1/nodes", &all); err != nil {
		return nil
	}
	return render.NamesOf(all.Nodes)
}

// failoverTimeout is how long a command keeps trying while no node responds.
const failoverTimeout = time.Minute

// failoverClient sends requests to one node of a cluster, and switches to the next node after each
// failure.
type failoverClient struct {
	base         adminClient
	addresses    []string
	names        render.Names // nil if the node list could not be read
	current      int          // index in addresses
	lastResponse time.Time
}

// newFailoverClient starts with the node of c, and asks it for the addresses of the others.
func newFailoverClient(ctx context.Context, c adminClient) *failoverClient {
	f := &failoverClient{base: c, addresses: []string{c.address}, lastResponse: time.Now()}

	var all api.NodeList
	if _, err := c.getWithTimeout(ctx, "/v1/nodes", &all); err == nil {
		f.names, f.addresses = render.NamesOf(all.Nodes), adminAddresses(c.address, all.Nodes)
	}
	return f
}

func (f *failoverClient) get(ctx context.Context, path string, v any) error {
	return f.try(func(c adminClient) error {
		_, err := c.getWithTimeout(ctx, path, v)
		return err
	})
}

// try runs request against the current node. After a failure, the next call uses another node.
func (f *failoverClient) try(request func(adminClient) error) error {
	err := request(f.base.at(f.addresses[f.current]))
	if err == nil {
		f.lastResponse = time.Now()
	} else {
		f.current = (f.current + 1) % len(f.addresses)
	}
	return err
}

// hasTimedOut reports whether no node has responded for failoverTimeout.
func (f *failoverClient) hasTimedOut() bool { return time.Since(f.lastResponse) > failoverTimeout }
