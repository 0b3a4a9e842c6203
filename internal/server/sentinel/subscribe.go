package sentinel

import (
	"fmt"
	"slices"
	"strings"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// The Sentinel port supports pub/sub only for its own events; see events.go. These limits bound the memory of
// a connection.
const (
	maxSubscriptions = 64
	maxChannelLen    = 128
)

type subscription struct {
	name      string
	isPattern bool
}

// handleSubscribe handles SUBSCRIBE and PSUBSCRIBE.
func (c *conn) handleSubscribe(args [][]byte) {
	c.publisher.Do(c.startPublisher)
	verb := rediscmd.Keyword(args[0])
	for _, name := range args[1:] {
		s := subscription{name: string(name), isPattern: verb == "psubscribe"}
		switch {
		case slices.Contains(c.subscriptions, s):
		case len(c.subscriptions) == maxSubscriptions || len(name) > maxChannelLen:
			c.closeWithError(fmt.Sprintf("ERR a connection may have %d subscriptions of up to %d bytes",
				maxSubscriptions, maxChannelLen))
			return
		default:
			c.subscriptions = append(c.subscriptions, s)
		}
		c.confirmChange(verb, resp.Bulk(name))
	}
}

// handleUnsubscribe handles UNSUBSCRIBE and PUNSUBSCRIBE.
func (c *conn) handleUnsubscribe(args [][]byte) {
	verb := rediscmd.Keyword(args[0])
	isPattern := verb == "punsubscribe"
	names := args[1:]
	for _, s := range c.subscriptions {
		if len(args) == 1 && s.isPattern == isPattern {
			names = append(names, []byte(s.name))
		}
	}
	if len(names) == 0 {
		c.confirmChange(verb, resp.Null)
	}
	for _, name := range names {
		c.subscriptions = slices.DeleteFunc(c.subscriptions, func(s subscription) bool {
			return s == subscription{string(name), isPattern}
		})
		c.confirmChange(verb, resp.Bulk(name))
	}
}

func (c *conn) confirmChange(verb string, name resp.Value) {
	c.AwaitsPushes = len(c.subscriptions) > 0
	c.Out = c.appendPush(c.Out, resp.String(verb), name, resp.Int(int64(len(c.subscriptions))))
}

// appendPush appends a message that is not a reply. In RESP3, it differs from an array only in its first byte.
func (c *conn) appendPush(dst []byte, elems ...resp.Value) []byte {
	start := len(dst)
	dst = resp.Array(elems...).Append(dst, c.Version())
	if c.Version() == resp.RESP3 {
		dst[start] = '>'
	}
	return dst
}

// startPublisher starts the goroutine that sends events. If the client has requested the master's address on
// this connection, the events continue from that reply.
//
// Such a client, like Jedis, keeps the address from the latest message of any sentinel. A sentinel that is
// down cannot correct its last message, so the client needs reminders. Other libraries query a sentinel
// after each message, and ioredis would also reconnect.
func (c *conn) startPublisher() {
	if c.reported.hasMaster() {
		go c.publishChanges(c.reported, true /* needsReminders */)
	} else {
		go c.publishChanges(c.directory.refreshView(), false /* needsReminders */)
	}
}

// publishEvent sends an event once for each subscription that matches its channel. The caller holds c.mu.
func (c *conn) publishEvent(channel string, fields ...string) {
	event := strings.Join(fields, " ")
	for _, s := range c.subscriptions {
		switch {
		case !s.isPattern && s.name == channel:
			c.Push(c.appendPush(nil, toStrings("message", channel, event)...))
		case s.isPattern && new(rediscmd.Matcher).Matches([]byte(s.name), []byte(channel)):
			c.Push(c.appendPush(nil, toStrings("pmessage", s.name, channel, event)...))
		}
	}
}
