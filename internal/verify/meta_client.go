package verify

import (
	"bufio"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"strconv"
	"strings"
	"time"

	"unkai"
)

// metaClient is a client of one endpoint. It uses the memcached meta protocol, whose replies
// include CAS values.
type metaClient struct {
	endpoint string
	cfg      *Config
	conn     net.Conn
	r        *bufio.Reader
}

func (c *metaClient) close() {
	if c.conn != nil {
		_ = c.conn.Close() // The next operation reconnects
		c.conn = nil
	}
}

func (c *metaClient) dial() (net.Conn, error) {
	dial := func() (net.Conn, error) {
		d := &net.Dialer{Timeout: c.cfg.Timeout}
		if c.cfg.TLS != nil {
			return (&tls.Dialer{NetDialer: d, Config: c.cfg.TLS}).Dial("tcp", c.endpoint)
		}
		return d.Dial("tcp", c.endpoint)
	}
	if c.cfg.Login == nil {
		return dial()
	}
	return c.cfg.Login(dial)
}

// execute runs one operation. Without a reply, the operation is in doubt, unless the dial failed or
// the operation is a read. A server closes the connection when a read fails.
func (c *metaClient) execute(op *unkai.Op) unkai.Result {
	if c.conn == nil {
		conn, err := c.dial()
		if err != nil {
			return unkai.Result{Status: unkai.Failed, Err: err}
		}
		c.conn, c.r = conn, bufio.NewReader(conn)
	}
	err := c.conn.SetDeadline(time.Now().Add(c.cfg.Timeout))
	if err == nil {
		_, err = io.WriteString(c.conn, encodeRequest(op))
	}
	var res unkai.Result
	if err == nil {
		res, err = c.readReply(op)
	}
	if err != nil {
		c.close()
		res = unkai.Result{Status: unkai.InDoubt, Err: err}
		if op.Kind == unkai.Get {
			res.Status = unkai.Failed
		}
	}
	return res
}

func encodeRequest(op *unkai.Op) string {
	cas := ""
	if op.Compare {
		cas = fmt.Sprintf(" C%d", op.CAS)
	}
	switch op.Kind {
	case unkai.Get:
		return fmt.Sprintf("mg %s v f c\r\n", op.Key)
	case unkai.Delete:
		return fmt.Sprintf("md %s%s\r\n", op.Key, cas)
	case unkai.Increment, unkai.Decrement:
		mode := "I"
		if op.Kind == unkai.Decrement {
			mode = "D"
		}
		return fmt.Sprintf("ma %s v c M%s D%d%s\r\n", op.Key, mode, op.Delta, cas)
	case unkai.Touch:
		return fmt.Sprintf("mg %s c f T0\r\n", op.Key)
	}
	mode := map[unkai.Kind]string{
		unkai.Set: "S", unkai.Add: "E", unkai.Replace: "R", unkai.Append: "A", unkai.Prepend: "P",
	}[op.Kind]
	return fmt.Sprintf("ms %s %d c M%s%s\r\n%s\r\n", op.Key, len(op.Value), mode, cas, op.Value)
}

var errUnexpectedReply = errors.New("unexpected reply")

func (c *metaClient) readReply(op *unkai.Op) (res unkai.Result, err error) {
	line, err := c.r.ReadString('\n')
	if err != nil {
		return res, err
	}
	line = strings.TrimRight(line, "\r\n")
	words := strings.Fields(line)
	if len(words) == 0 {
		return res, errUnexpectedReply
	}
	switch words[0] {
	case "HD":
		res.Status = unkai.OK
		return res, parseFlags(&res, words[1:])
	case "VA":
		return c.readValue(op, words)
	case "EN", "NF":
		res.Status = unkai.Miss
	case "NS":
		res.Status = unkai.NotStored
	case "EX":
		res.Status = unkai.Exists
	case "CLIENT_ERROR":
		if !strings.Contains(line, "non-numeric") {
			return res, fmt.Errorf("%w: %s", errUnexpectedReply, line)
		}
		res.Status = unkai.NotNumber
	case "SERVER_ERROR":
		res.Status, res.Err = unkai.InDoubt, errors.New(line)
		if strings.HasPrefix(line, "SERVER_ERROR not applied") || strings.Contains(line, "out of memory storing") {
			res.Status = unkai.Failed
		}
	default:
		return res, fmt.Errorf("%w: %s", errUnexpectedReply, line)
	}
	return res, nil
}

func (c *metaClient) readValue(op *unkai.Op, words []string) (res unkai.Result, err error) {
	if len(words) < 2 {
		return res, errUnexpectedReply
	}
	n, err := strconv.Atoi(words[1])
	if err != nil || n < 0 || n > unkai.MaxValueLen {
		return res, fmt.Errorf("%w: a value of %s bytes", errUnexpectedReply, words[1])
	}
	b := make([]byte, n+2)
	if _, err := io.ReadFull(c.r, b); err != nil {
		return res, err
	}
	res.Status, res.Item.Value = unkai.OK, b[:n]
	if op.Kind == unkai.Increment || op.Kind == unkai.Decrement {
		if res.Number, err = strconv.ParseUint(strings.TrimSpace(string(b[:n])), 10, 64); err != nil {
			return res, fmt.Errorf("%w: %w", errUnexpectedReply, err)
		}
		res.Item.Value = nil
	}
	return res, parseFlags(&res, words[2:])
}

// parseFlags stores the CAS value and client flags of a meta reply in res.
func parseFlags(res *unkai.Result, words []string) (err error) {
	for _, w := range words {
		switch w[0] {
		case 'c':
			res.Item.CAS, err = strconv.ParseUint(w[1:], 10, 64)
		case 'f':
			var n uint64
			n, err = strconv.ParseUint(w[1:], 10, 32)
			res.Item.Flags = uint32(n)
		}
		if err != nil {
			return fmt.Errorf("%w: flag %s", errUnexpectedReply, w)
		}
	}
	return nil
}
