package adminclient

import (
	"context"
	"crypto/tls"
	"maps"
	"net/http"
	"net/url"
	"strings"
	"time"
)

// KeyClient reads and writes single keys at one node. Unlike Client, it keeps connections open and
// returns transport errors unchanged, so that the caller can tell whether a write was sent.
type KeyClient struct {
	keysURL string
	login   *Login
	client  *http.Client
}

// NewKeyClient returns a client for the node at HOST:PORT. tlsConfig and login may be nil. The
// timeout limits each request.
func NewKeyClient(address string, tlsConfig *tls.Config, login *Login, timeout time.Duration) *KeyClient {
	client := &http.Client{
		Transport:     &http.Transport{TLSClientConfig: tlsConfig}, // Ignores proxy environment variables
		CheckRedirect: refuseRedirect,
		Timeout:       timeout,
	}
	return &KeyClient{keysURL: BaseURL(address, tlsConfig) + keysPath, login: login, client: client}
}

// Close closes the idle connections.
func (c *KeyClient) Close() { c.client.CloseIdleConnections() }

// Send sends a GET, PUT or DELETE for key, and returns the response and its ETag. The header may
// hold preconditions. If an error comes with a status, only the body is incomplete.
func (c *KeyClient) Send(
	ctx context.Context, method, key, value string, header http.Header,
) (r Response, etag string, err error) {
	req, err := http.NewRequestWithContext(ctx, method, c.keysURL+url.PathEscape(key), strings.NewReader(value))
	if err != nil {
		return Response{}, "", err
	}
	maps.Copy(req.Header, header)
	if c.login != nil {
		req.SetBasicAuth(c.login.Name, c.login.Password)
	}
	resp, err := c.client.Do(req)
	if err != nil {
		return Response{}, "", stripURL(err)
	}
	defer resp.Body.Close()
	r, err = readResponse(resp, maxResponseSize)
	return r, resp.Header.Get("ETag"), err
}
