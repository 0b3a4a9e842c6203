package verify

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
	"slices"
	"strings"

	"unkai"
)

// httpClient is a client of one node. The HTTP API returns all siblings of a key.
type httpClient struct {
	keysURL        string
	transport      *http.Transport
	client         *http.Client
	addCredentials func(*http.Request)
}

func newHTTPClient(address string, cfg *Config) *httpClient {
	t := &http.Transport{TLSClientConfig: cfg.TLS} // Ignores proxy environment variables
	scheme := "http://"
	if cfg.TLS != nil {
		scheme = "https://"
	}
	return &httpClient{scheme + address + "/v1/keys/", t, &http.Client{Transport: t, Timeout: cfg.Timeout}, cfg.AddCredentials}
}

func (c *httpClient) close() { c.transport.CloseIdleConnections() }

// maxResponseBytes exceeds the total size of the siblings of any test key.
const maxResponseBytes = 1 << 20

func (c *httpClient) sendRequest(method, key, value string, header http.Header) (code int, etag string, body []byte, err error) {
	r, err := http.NewRequestWithContext(context.Background(), method, c.keysURL+url.PathEscape(key), strings.NewReader(value))
	if err != nil {
		return 0, "", nil, err
	}
	r.Header = header
	if c.addCredentials != nil {
		c.addCredentials(r)
	}
	resp, err := c.client.Do(r)
	if err != nil {
		var urlErr *url.Error // Unwrap it, because its message repeats the address
		if errors.As(err, &urlErr) {
			err = urlErr.Err
		}
		return 0, "", nil, err
	}
	defer resp.Body.Close()
	body, err = io.ReadAll(io.LimitReader(resp.Body, maxResponseBytes))
	return resp.StatusCode, resp.Header.Get("ETag"), body, err
}

func statusError(code int, body []byte) error {
	return fmt.Errorf("%d %s: %s", code, http.StatusText(code), bytes.TrimSpace(body))
}

// readKey returns the sorted values of a key and the ETag that covers them.
func (c *httpClient) readKey(key string) (values []string, etag string, res unkai.Result) {
	code, etag, body, err := c.sendRequest(http.MethodGet, key, "", http.Header{})
	switch {
	case err != nil:
	case code == http.StatusOK:
		return []string{string(body)}, etag, unkai.Result{Status: unkai.OK}
	case code == http.StatusNotFound:
		return nil, "", unkai.Result{Status: unkai.Miss}
	case code == http.StatusMultipleChoices:
		var siblings struct{ Values []struct{ Value []byte } }
		if err = json.Unmarshal(body, &siblings); err != nil {
			break
		}
		for _, v := range siblings.Values {
			values = append(values, string(v.Value))
		}
		slices.Sort(values)
		return values, etag, unkai.Result{Status: unkai.OK}
	default:
		err = statusError(code, body)
	}
	return nil, "", unkai.Result{Status: unkai.Failed, Err: err}
}

// writeKey replaces the values that etag covers. With an empty etag it replaces none. An empty
// value deletes the covered values, or all values if etag is also empty.
func (c *httpClient) writeKey(key, value, etag string) unkai.Result {
	method, header := http.MethodPut, http.Header{}
	if value == "" {
		method = http.MethodDelete
	}
	if etag != "" {
		header.Set("If-Match", etag)
	} else if value != "" {
		header.Set("If-None-Match", "*")
	}
	code, _, body, err := c.sendRequest(method, key, value, header)
	var opErr *net.OpError
	switch {
	case err != nil && errors.As(err, &opErr) && opErr.Op == "dial":
		return unkai.Result{Status: unkai.Failed, Err: err}
	case err != nil && code == 0:
		return unkai.Result{Status: unkai.InDoubt, Err: err}
	case code == http.StatusCreated, code == http.StatusNoContent:
		return unkai.Result{Status: unkai.OK}
	case code == http.StatusPreconditionFailed, code == http.StatusNotFound:
		return unkai.Result{Status: unkai.Exists}
	case code < http.StatusInternalServerError, code == http.StatusServiceUnavailable, code == http.StatusInsufficientStorage:
		return unkai.Result{Status: unkai.Failed, Err: statusError(code, body)}
	}
	return unkai.Result{Status: unkai.InDoubt, Err: statusError(code, body)}
}
