package workload

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"unkai/e2e/internal/acked"
	"unkai/e2e/internal/harness"
)

// Client sends one request at a time to a node, and reports each outcome to the key's checker. It connects on
// demand, so the node may be down or restart. An error reports a failed request or an impossible read. The
// key's Violation method reports only the latter.
type Client struct {
	server *harness.Process
	conn   *harness.Conn // Nil while disconnected
}

// NewClient returns a client of the memcached port at addr.
func NewClient(addr string) *Client {
	return &Client{server: &harness.Process{Addr: addr}}
}

// Disconnect closes the connection, if there is one.
func (c *Client) Disconnect() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

// Set stores a new value, which ends with padding.
func (c *Client) Set(k *acked.Key, padding []byte) error {
	if err := c.connect(); err != nil {
		return err
	}
	w, value := k.StartSet(padding)
	return c.write(w, fmt.Sprintf("ms %s %d\r\n%s\r\n", k.Name(), len(value), value), "HD")
}

// Delete deletes the key.
func (c *Client) Delete(k *acked.Key) error {
	if err := c.connect(); err != nil {
		return err
	}
	return c.write(k.StartDelete(), "md "+k.Name()+"\r\n", "HD", "NF")
}

// Get reads the key and checks the result.
func (c *Client) Get(k *acked.Key) error {
	if err := c.connect(); err != nil {
		return err
	}
	return checkGet(k, func(request string) (string, error) {
		reply, err := c.send(request)
		// Some nodes reply to a failed read instead of closing the connection.
		if err == nil && strings.HasPrefix(reply, "SERVER_ERROR") {
			err = errors.New(reply)
		}
		return reply, err
	})
}

// write sends a write, and records whether it is acknowledged by one of acks, rejected or in doubt.
func (c *Client) write(w *acked.Write, request string, acks ...string) error {
	reply, err := c.send(request)
	switch {
	case err != nil:
		w.LeaveInDoubt()
		return err
	case slices.Contains(acks, reply):
		w.Acknowledge()
		return nil
	case strings.HasPrefix(reply, "SERVER_ERROR not applied"), strings.HasPrefix(reply, "SERVER_ERROR out of memory storing object"):
		w.Reject()
	default:
		w.LeaveInDoubt()
	}
	return fmt.Errorf("%v: %s", w, reply)
}

func (c *Client) connect() (err error) {
	if c.conn == nil {
		c.conn, err = harness.Dial(c.server)
	}
	return err
}

// send returns the reply to a request. It appends no marker, whose key the node may be unable to read.
// A marker is the extra read with which harness.Conn.RoundTrip finds the end of the replies.
func (c *Client) send(request string) (string, error) {
	err := c.conn.SetDeadline(time.Now().Add(harness.WaitTimeout))
	if err == nil {
		_, err = c.conn.Write([]byte(request))
	}
	var reply harness.Reply
	if err == nil {
		reply, err = c.conn.ReadReply()
	}
	if err != nil {
		c.Disconnect()
	}
	return reply.String(), err
}

// checkGet reads a key with send, and checks the reply unless send fails.
func checkGet(k *acked.Key, send func(request string) (string, error)) error {
	read := k.StartRead()
	reply, err := send("mg " + k.Name() + " v\r\n")
	if err != nil {
		return err
	}
	if reply == "EN" {
		return read.CheckMiss()
	}
	value := reply // An unexpected reply is reported as a value that was never stored
	if _, afterLine, ok := strings.Cut(reply, "\n"); ok {
		value = afterLine
	}
	_, err = read.CheckValue([]byte(value))
	return err
}

// CheckThroughAllNodes fails the test if an earlier read of a key was impossible. It then reads and checks
// every key through every node. The load must be stopped.
func CheckThroughAllNodes(c *harness.Cluster, keys []*acked.Key) {
	c.T.Helper()
	for _, k := range keys {
		if err := k.Violation(); err != nil {
			c.T.Fatal(err)
		}
	}
	for i, m := range c.Members {
		c.AwaitReady(m)
		conn := harness.Connect(c.T, m.Process)
		for _, k := range keys {
			harness.MustSucceed(c.T, fmt.Sprintf("read %s at node %d", k.Name(), i+1), func() error { return checkGet(k, conn.TryRequest) })
		}
	}
}
