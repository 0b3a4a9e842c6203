package verify

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"net/http"
	"slices"

	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
)

// httpClient is a client of one node. The HTTP API returns all siblings of a key. RunEventual uses this client, and
// needs each write classified as applied, not applied (Failed) or in doubt.
type httpClient struct{ *adminclient.KeyClient }

func newHTTPClient(address string, cfg *Config) *httpClient {
	var login *adminclient.Login
	if cfg.Client.Username != "" {
		login = &adminclient.Login{Name: cfg.Client.Username, Password: cfg.Client.Password}
	}
	return &httpClient{adminclient.NewKeyClient(address, cfg.Client.TLS, login, cfg.Timeout)}
}

func (c *httpClient) close() { c.Close() }

func statusError(code int, body []byte) error {
	return fmt.Errorf("%d %s: %s", code, http.StatusText(code), bytes.TrimSpace(body))
}

// readKey returns the sorted values of a key and the ETag that covers them.
func (c *httpClient) readKey(key string) (values []string, etag string, res kv.Result) {
	r, etag, err := c.Send(context.Background(), http.MethodGet, key, "", nil)
	code, body := r.Status, r.Body
	switch {
	case err != nil:
	case code == http.StatusOK:
		return []string{string(body)}, etag, kv.Result{Status: kv.OK}
	case code == http.StatusNotFound:
		return nil, "", kv.Result{Status: kv.Miss}
	case code == http.StatusMultipleChoices:
		var siblings struct{ Values []struct{ Value []byte } }
		if err = json.Unmarshal(body, &siblings); err != nil {
			break
		}
		for _, v := range siblings.Values {
			values = append(values, string(v.Value))
		}
		slices.Sort(values)
		return values, etag, kv.Result{Status: kv.OK}
	default:
		err = statusError(code, body)
	}
	return nil, "", kv.Result{Status: kv.Failed, Err: err}
}

// writeKey replaces the values that etag covers. With an empty etag it replaces none. An empty
// value deletes the covered values, or all values if etag is also empty.
func (c *httpClient) writeKey(key, value, etag string) kv.Result {
	method, header := http.MethodPut, http.Header{}
	if value == "" {
		method = http.MethodDelete
	}
	if etag != "" {
		header.Set("If-Match", etag)
	} else if value != "" {
		header.Set("If-None-Match", "*")
	}
	r, _, err := c.Send(context.Background(), method, key, value, header)
	code, body := r.Status, r.Body
	switch opErr, isOpErr := errors.AsType[*net.OpError](err); {
	case isOpErr && opErr.Op == "dial":
		return kv.Result{Status: kv.Failed, Err: err}
	case err != nil && code == 0:
		return kv.Result{Status: kv.InDoubt, Err: err}
	case code == http.StatusCreated, code == http.StatusNoContent:
		return kv.Result{Status: kv.OK}
	case code == http.StatusPreconditionFailed, code == http.StatusNotFound:
		return kv.Result{Status: kv.Exists}
	case code < http.StatusInternalServerError,
		code == http.StatusServiceUnavailable,
		code == http.StatusInsufficientStorage:
		return kv.Result{Status: kv.Failed, Err: statusError(code, body)}
	}
	return kv.Result{Status: kv.InDoubt, Err: statusError(code, body)}
}
