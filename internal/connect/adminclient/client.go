package adminclient

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"time"

	"unkai/internal/api"
	"unkai/internal/connect/netclient"
	"unkai/internal/core/errcode"
	"unkai/internal/security/certs"
)

const (
	// DefaultAddress is the HTTP address of a node with default settings.
	DefaultAddress = "127.0.0.1:11080"
	// ReadTimeout limits a GET request in fetchOnce, unless its context has a deadline.
	ReadTimeout = 5 * time.Second
	// ChangeTimeout is the same limit for the other methods, whose requests may change the cluster.
	ChangeTimeout = 20 * time.Second
	// maxResponseSize is in bytes. A plan for many nodes is large.
	// A longer response is an error.
	maxResponseSize = 16 << 20
	keysPath        = "/v1/keys/"
)

// Client sends requests to the HTTP address of one node. It is a small value, so callers copy it freely. Each
// request has its own connection, except after KeepConnections.
type Client struct {
	Address string      // HOST:PORT, optionally after http:// or https://
	Login   *Login      // nil: do not authenticate
	TLS     certs.Files // zero: use TLS only for an https:// address
	// Cluster, if set, keeps this client and its copies with the first cluster that responds.
	Cluster *netclient.ClusterPin
	// KeysOnly makes listings faster by omitting the sizes of values.
	KeysOnly bool

	isDiscovered bool // At has replaced the original address, so this one may lead to another cluster

	// These fields are set by KeepConnections.
	transport *http.Transport
	tlsConfig *tls.Config
	verified  *sync.Map // The addresses that have passed the checks before a sensitive request
}

// KeepConnections returns a client for many requests, and a function that closes its idle connections. tlsConfig
// replaces c.TLS unless it is nil.
func (c Client) KeepConnections(tlsConfig *tls.Config) (_ Client, closeIdle func()) {
	c.transport, c.tlsConfig = &http.Transport{TLSClientConfig: tlsConfig}, tlsConfig
	c.verified = new(sync.Map)
	return c, c.transport.CloseIdleConnections
}

// At returns a client with the same credentials for another node.
func (c Client) At(address string) Client {
	c.isDiscovered = c.isDiscovered || address != c.Address
	c.Address = address
	return c
}

// WithLogin returns a client that authenticates as l, or not at all if l is nil.
func (c Client) WithLogin(l *Login) Client {
	c.Login = l
	return c
}

// HTTPFlag returns the --http flag that a suggested command needs to reach this node, if any.
func (c Client) HTTPFlag() string {
	if c.Address == DefaultAddress {
		return ""
	}
	return " --http " + c.Address
}

// TLSConfig returns the TLS configuration, or nil for plain connections. With always, as for an
// https:// address, it uses the system's CAs if there is no --tls-ca.
func (c Client) TLSConfig(always bool) (*tls.Config, error) {
	if c.tlsConfig != nil || (c.TLS == (certs.Files{}) && !always) {
		return c.tlsConfig, nil
	}
	cfg, err := certs.ClientConfig(c.TLS)
	if err != nil {
		return nil, InvalidError{err}
	}
	return cfg, nil
}

// Response is an HTTP response with any status.
type Response struct {
	Status int
	Code   errcode.Code // of an error
	Body   []byte
}

// fetch is fetchOnce, and returns an error if the route is missing because the server is a gateway.
func (c Client) fetch(ctx context.Context, method, path string, body []byte) (Response, error) {
	r, err := c.fetchOnce(ctx, method, path, body)
	if err == nil && r.Status == http.StatusNotFound && c.isGateway(ctx) {
		return Response{}, errcode.Wrap(errcode.RouteNotFound, fmt.Errorf(
			"%s is a gateway, but this command needs a node: pass a node's HTTP address with --http",
			c.Address))
	}
	return r, err
}

// fetchOnce sends a request to a node's HTTP address and reads the response.
func (c Client) fetchOnce(ctx context.Context, method, path string, body []byte) (Response, error) {
	if _, ok := ctx.Deadline(); !ok {
		timeout := ChangeTimeout
		if method == http.MethodGet {
			timeout = ReadTimeout
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}
	resp, err := c.send(ctx, method, path, body)
	if err != nil {
		return Response{}, err
	}
	defer resp.Body.Close()
	r, err := readResponse(resp, maxResponseSize)
	if err != nil {
		return Response{}, explainRequestError(c.Address, err)
	}
	if r.Code == errcode.TLSRequired {
		return Response{}, c.tlsRequiredError()
	}
	return r, nil
}

func (c Client) tlsRequiredError() error {
	return fmt.Errorf("the node at %s requires TLS: pass its CA certificate with --tls-ca FILE", c.Address)
}

// send sends a request and returns the response with its body unread. It ignores proxies that the
// environment configures. Its errors tell the operator what to check.
func (c Client) send(ctx context.Context, method, path string, body []byte) (*http.Response, error) {
	header := http.Header{}
	if body != nil {
		header.Set("Content-Type", "application/json")
	}
	if c.KeysOnly {
		header.Set("Prefer", api.PreferKeysOnly)
	}
	return c.sendWithHeader(ctx, method, path, body, header)
}

func (c Client) sendWithHeader(
	ctx context.Context, method, path string, body []byte, header http.Header,
) (*http.Response, error) {
	address, secure := c.HostPort(), strings.HasPrefix(c.Address, "https://")
	if _, _, err := net.SplitHostPort(address); err != nil {
		return nil, InvalidError{fmt.Errorf("http: %q is not HOST:PORT, as in %s", address, DefaultAddress)}
	}
	if c.Login != nil {
		var err error
		// A login that was first sent to an https:// address requires TLS at every node. A login from a data
		// directory is valid only at its first address.
		if secure, err = c.Login.checkDestination(address, secure); err != nil {
			return nil, err
		}
	}
	tlsConfig, err := c.TLSConfig(secure)
	if err != nil {
		return nil, err
	}
	// A discovered address may lead to another cluster. Check that before it gets a password or a change.
	isSensitive := c.Login != nil || method != http.MethodGet
	mayBeForeign := c.Cluster != nil && c.isDiscovered && isSensitive
	// A port that requires TLS would reject the password only after it has crossed the network.
	mayExposePassword := c.Login != nil && tlsConfig == nil && !IsLoopback(address)
	if mayBeForeign || mayExposePassword {
		if err := c.verifyAddress(ctx, BaseURL(address, tlsConfig)); err != nil {
			return nil, err
		}
	}
	r, err := http.NewRequestWithContext(ctx, method, BaseURL(address, tlsConfig)+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("request to the node at %s failed: %w", address, err)
	}
	maps.Copy(r.Header, header)
	if c.Login != nil {
		r.SetBasicAuth(c.Login.Name, c.Login.Password)
	}
	transport := cmp.Or(c.transport, &http.Transport{DisableKeepAlives: true, TLSClientConfig: tlsConfig})
	client := &http.Client{Transport: transport, CheckRedirect: followWithSameMethod}
	// A redirect would take a password, a key or a deletion to another server.
	if c.Login != nil || method == http.MethodDelete || path == usersPath || strings.HasPrefix(path, keysPath) {
		client.CheckRedirect = refuseRedirect
	}
	resp, err := client.Do(r)
	if err != nil {
		return nil, explainRequestError(address, err)
	}
	fingerprint, _ := strconv.ParseUint(resp.Header.Get(api.ClusterHeader), 10, 64) // 0 means unknown
	// A nil pin accepts every cluster.
	if err := c.Cluster.Check(address, fingerprint); err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w", address, err), resp.Body.Close())
	}
	return resp, nil
}

// verifyAddress sends a request without credentials, which fails if the server is unreachable, requires TLS or belongs
// to another cluster. The server's health does not matter. A client that keeps its connections verifies each address
// only once.
func (c Client) verifyAddress(ctx context.Context, baseURL string) error {
	if c.verified != nil {
		if _, ok := c.verified.Load(baseURL); ok {
			return nil
		}
	}
	_, err := c.respondsOK(ctx, baseURL, "/healthz")
	if err == nil && c.verified != nil {
		c.verified.Store(baseURL, true)
	}
	return err
}

func refuseRedirect(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }

// maxRedirects ends a loop of redirects. Package http has the same limit by default.
const maxRedirects = 10

// followWithSameMethod refuses a redirect that turns a POST into a GET, which would succeed without any change.
func followWithSameMethod(next *http.Request, via []*http.Request) error {
	if next.Method != via[0].Method || len(via) >= maxRedirects {
		return http.ErrUseLastResponse
	}
	return nil
}

// readResponse fails if the body exceeds limit bytes. The status and the code are valid even after an error.
func readResponse(resp *http.Response, limit int) (r Response, err error) {
	r = Response{Status: resp.StatusCode, Code: errcode.Code(resp.Header.Get(api.CodeHeader))}
	r.Body, err = io.ReadAll(io.LimitReader(resp.Body, int64(limit)+1))
	if err == nil && len(r.Body) > limit {
		err = fmt.Errorf("the response is longer than %d bytes", limit)
	}
	return r, err
}

// Get returns the decoded response and the raw body.
func (path GetRoute[T]) Get(ctx context.Context, c Client) (v T, raw []byte, err error) {
	r, err := c.fetch(ctx, http.MethodGet, string(path), nil)
	if err != nil {
		return v, nil, err
	}
	return decodeResponse[T](c.Address, r)
}

// Post sends request as JSON, and returns the decoded response and the raw body. Status 400 becomes
// an InvalidError and 409 a ConflictError.
func (path PostRoute[Request, T]) Post(ctx context.Context, c Client, request Request) (v T, raw []byte, err error) {
	body, err := json.Marshal(request)
	if err != nil {
		return v, nil, fmt.Errorf("request to the node at %s failed: %w", c.Address, err)
	}
	r, err := c.fetch(ctx, http.MethodPost, string(path), body)
	if err != nil {
		return v, nil, err
	}
	reason := func(prefix error) error {
		return errcode.New(r.Code, strings.TrimPrefix(strings.TrimSpace(string(r.Body)), prefix.Error()+": "))
	}
	switch r.Status {
	case http.StatusBadRequest:
		return v, nil, InvalidError{reason(api.ErrBadRequest)}
	case http.StatusConflict:
		return v, nil, ConflictError{reason(api.ErrConflict)}
	}
	return decodeResponse[T](c.Address, r)
}

func decodeResponse[T any](address string, r Response) (T, []byte, error) {
	var v, zero T
	if r.Status != http.StatusOK {
		return zero, nil, explainStatus(address, r)
	}
	if err := json.Unmarshal(r.Body, &v); err != nil {
		return zero, nil, fmt.Errorf("the response from %s is not from an Unkai node: %w", address, err)
	}
	return v, r.Body, nil
}

// BaseURL returns the URL of the node at HOST:PORT. It uses HTTPS unless tlsConfig is nil.
func BaseURL(address string, tlsConfig *tls.Config) string {
	if tlsConfig != nil {
		return "https://" + address
	}
	return "http://" + address
}
