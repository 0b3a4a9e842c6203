package verify

import (
	"context"
	"errors"
	"slices"
	"time"

	"unkai/internal/api"
	"unkai/internal/connect/adminclient"
	"unkai/internal/core/kv"
)

// httpClient is a client of one node. The HTTP API returns all siblings of a key. RunEventual uses this client, and
// needs each write classified as applied, not applied (Failed) or in doubt.
type httpClient struct {
	client  adminclient.Client
	close   func()
	timeout time.Duration
}

func newHTTPClient(address string, cfg *Config) *httpClient {
	client := adminclient.Client{Address: address}
	if cfg.Client.Username != "" {
		client.Login = &adminclient.Login{Name: cfg.Client.Username, Password: cfg.Client.Password}
	}
	client, closeIdle := client.KeepConnections(cfg.Client.TLS)
	return &httpClient{client: client, close: closeIdle, timeout: cfg.Timeout}
}

// readKey returns the sorted values of a key and the CAS unique that covers them.
func (c *httpClient) readKey(key string) (values []string, cas uint64, res kv.Result) {
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	defer cancel()
	siblings, cas, err := c.client.GetKey(ctx, key)
	for _, s := range siblings {
		values = append(values, string(s.Value))
	}
	slices.Sort(values)
	return values, cas, toResult(err)
}

// writeKey replaces the values that cas covers. With a cas of 0 it replaces none. An empty
// value deletes the covered values, or all values if cas is also 0.
func (c *httpClient) writeKey(key, value string, cas uint64) kv.Result {
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	defer cancel()
	if value == "" {
		return toResult(c.client.DeleteKey(ctx, key, adminclient.Condition{CAS: cas}))
	}
	condition := adminclient.Condition{CAS: cas, Absent: cas == 0}
	_, err := c.client.SetKey(ctx, key, api.Sibling{Value: []byte(value)}, condition)
	return toResult(err)
}

func toResult(err error) kv.Result {
	switch {
	case err == nil:
		return kv.Result{Status: kv.OK}
	case errors.Is(err, adminclient.ErrKeyNotFound):
		return kv.Result{Status: kv.Miss}
	case errors.Is(err, adminclient.ErrCompareFailed):
		return kv.Result{Status: kv.Exists}
	case errors.Is(err, adminclient.ErrInDoubt):
		return kv.Result{Status: kv.InDoubt, Err: err}
	}
	return kv.Result{Status: kv.Failed, Err: err}
}
