package redis

import (
	"strings"
	"time"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// execCloseDelay lets phpredis start to wait for the results of EXEC. If it finds the connection closed
// before that, it does not reconnect automatically.
const execCloseDelay = 100 * time.Millisecond

// exchange holds the facts about a batch that determine when and in which form replies are sent.
type exchange struct {
	isPipelined bool          // The client sent a request before it had the previous reply
	replyDelay  time.Duration // The time that stages have taken since replies were last sent
	// expectsResults means that Redis would reply to the batch's EXEC with one or more results.
	expectsResults bool
}

// respond appends the reply to a request.
func (c *conn) respond(request [][]byte, reply *resp.Value) {
	if reply.IsError() {
		c.recordRefusal(request, reply)
		c.writeError(request, c.explainError(request, *reply))
	} else {
		c.writeReply(reply)
	}
	for i := range reply.Elems { // Of EXEC
		if elem := &reply.Elems[i]; elem.IsError() {
			c.recordRefusal(request, elem)
		}
	}
}

// writeError appends an error reply in a form that no known library misreads.
// If phpredis would misread the replies after it, the connection closes after the batch. An introduced client
// has sent HELLO or CLIENT SETINFO, so it is not phpredis.
func (c *conn) writeError(request [][]byte, reply resp.Value) {
	c.writeReply(&reply)
	if !c.isIntroduced && c.exchange.derailsPHPRedis(request, reply) {
		if c.exchange.expectsResults {
			c.CloseDelay = execCloseDelay
		}
		c.CloseAfterBatch()
	}
}

// derailsPHPRedis reports whether phpredis 5 would lose its place in the replies. After an error for
// EXEC, it waits for the results. After an error for a scan, it returns each reply for the next request.
// The connection stays open after the errors for invalid requests, as with Redis.
func (e *exchange) derailsPHPRedis(request [][]byte, reply resp.Value) bool {
	if e.isPipelined || len(request) == 0 {
		return false
	}
	switch rediscmd.Keyword(request[0]) {
	case "exec":
		return e.expectsResults
	case "scan", "hscan", "sscan", "zscan":
		code, _, _ := strings.Cut(string(reply.Bytes), " ")
		return code != "ERR" && code != "WRONGTYPE" && code != "NOAUTH"
	}
	return false
}
