package verify

import (
	"context"

	"unkai/internal/connect/netclient"
	"unkai/internal/core/kv"
)

// metaClient sends memcached meta commands to one endpoint. It never retries, because the history that the
// consistency checker reads must have every attempt.
type metaClient struct {
	endpoint string
	cfg      *Config
	client   *netclient.Client // nil until the first operation, and after a connection error
}

func (c *metaClient) close() {
	if c.client != nil {
		_ = c.client.Close() // No operation is in flight
		c.client = nil
	}
}

// execute runs one operation. Without a reply, a write that was sent is in doubt. Only cfg.Timeout
// interrupts it, so that the end of a run leaves no operation in doubt.
func (c *metaClient) execute(op *kv.Op) kv.Result {
	if c.client == nil {
		cfg := c.cfg.Client
		cfg.Timeout = c.cfg.Timeout
		c.client = netclient.NewPinned(cfg, c.endpoint)
	}
	b := kv.Batch{Ops: []kv.Op{*op}}
	if op.Kind == kv.Touch { // The checker needs the CAS unique and flags, which only a Get returns
		b.Ops[0].Kind = kv.Get
		b.Ops[0].Retouch = true
		b.Ops[0].NoValue = true
	}
	c.client.Do(context.Background(), &b)
	if netclient.IsConnectionError(b.Results[0].Err) {
		c.close() // The next operation must not wait behind one that timed out
	}
	return b.Results[0]
}

// checkConnection returns an error unless the endpoint accepts a connection and the login.
func (cfg *Config) checkConnection(endpoint string) error {
	ctx, cancel := context.WithTimeout(context.Background(), cfg.Timeout)
	defer cancel()
	conn, err := netclient.Connect(ctx, &cfg.Client, endpoint)
	if err == nil {
		_ = conn.Close() // Nothing was written that could be lost
	}
	return err
}
