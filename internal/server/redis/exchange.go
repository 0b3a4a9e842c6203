package redis

import (
	"strings"
	"time"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
)

// phpredis 5 forgets its database if a connection ends, or stays silent, while it waits for a reply. Its later requests
// then go to database 0. It selects the database again only if it finds the connection closed before a request. The
// port therefore gives it every line that it waits for, and package frontend sends a close with the last reply.

const (
	// execWait is how long the port waits for another request after a failed EXEC. A client that sends one is not
	// waiting for results.
	execWait = 100 * time.Millisecond
	// staleReplyLinger is how long a closed connection accepts requests if its client may have unread replies.
	// phpredis does not reconnect until it has read them, and reads none after a failed write.
	staleReplyLinger = time.Hour
)

// exchange holds the facts about a batch that determine when and in which form replies are sent.
type exchange struct {
	isPipelined bool          // The client sent a request before it had the previous reply
	replyDelay  time.Duration // The time that stages have taken since replies were last sent
	// execResults is the number of results that the client expects from the batch's EXEC. execFailure is the error
	// that phpredis may have received in their place.
	execResults int
	execFailure resp.Value
}

// mayBePHPRedis reports whether the current request may be a single call of phpredis. That library sends neither
// HELLO nor CLIENT SETINFO, and cannot be told from others that do not, such as Predis.
func (c *conn) mayBePHPRedis() bool { return !c.isIntroduced && !c.exchange.isPipelined }

// respond appends the reply to a request.
func (c *conn) respond(request [][]byte, reply *resp.Value) {
	for i := range reply.Elems { // Of EXEC
		if elem := &reply.Elems[i]; elem.IsError() {
			c.recordRefusal(request, elem)
		}
	}
	if reply.IsError() {
		c.writeError(request, *reply)
	} else {
		c.writeReply(reply)
	}
}

// writeError appends an error reply. phpredis 5 reads only the first byte of an error for a scan, and then returns
// each reply for the next request, so its connection closes. It stays open after an invalid request, as with Redis.
func (c *conn) writeError(request [][]byte, reply resp.Value) {
	c.recordRefusal(request, &reply)
	reply = c.explainError(request, reply)
	c.writeReply(&reply)
	if !c.mayBePHPRedis() || len(request) == 0 {
		return
	}
	switch rediscmd.Keyword(request[0]) {
	case "exec":
		c.exchange.execFailure = reply
	case "scan", "hscan", "sscan", "zscan":
		code, _, _ := strings.Cut(string(reply.Bytes), " ")
		if code != "ERR" && code != "WRONGTYPE" && code != "NOAUTH" {
			c.CloseAndLinger(staleReplyLinger)
		}
	}
}

// finishFailedExec ends a batch, and reports whether more input has arrived.
//
// phpredis 5 takes an error for EXEC for the header of the results, and waits for those. It gets the error again for
// each of them, and raises that. Another client would take these copies for the replies to its next requests, so the
// connection closes after them, and no such request runs.
func (c *conn) finishFailedExec() (hasInput bool) {
	e := &c.exchange
	if !e.execFailure.IsError() || e.execResults == 0 || c.Quit || !c.Flush() {
		return false
	}
	if c.AwaitInput(time.Now().Add(execWait)) {
		return true
	}
	repeated := resp.Error(string(e.execFailure.Bytes) + " (in the last EXEC)")
	for i := 0; i < e.execResults && c.FlushIfFull(); i++ {
		c.writeReply(&repeated)
	}
	c.CloseAndLinger(staleReplyLinger)
	return false
}
