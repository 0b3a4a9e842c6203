package redis

import (
	"bytes"

	"unkai/internal/core/rediscmd"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/resp"
)

// This file has the commands that change a connection's state. Package rediscmd's command table calls the
// Run and Handle methods of conn (see dispatch).

// deny returns the reply to an action that the client has no permission for.
func (c *conn) deny(action string) resp.Value { return describeFailure(c.DeniedResult(action)) }

// RunReset returns the connection to its initial state.
func (c *conn) RunReset([][]byte) resp.Value {
	c.discardTransaction()
	c.watch = nil
	c.version = resp.RESP2
	c.db = 0
	c.name = ""
	c.Logout()
	return resp.Status("RESET")
}

func (c *conn) RunSelect(args [][]byte) resp.Value {
	db, ok := rediscmd.ParseInt(args[1])
	switch {
	case !ok:
		return rediscmd.NotInteger
	case db < 0 || db >= rediskey.Databases:
		return resp.Error("ERR " + rediskey.ErrDatabase.Error())
	}
	c.db = int(db)
	return resp.OK
}

// drainIfCutOff makes a client reconnect if its request has failed on a node without a quorum. Such a node may stay
// open for always-writable keys, so a connection pool would otherwise never leave it.
func (c *conn) drainIfCutOff(reply *resp.Value) {
	for _, code := range []string{codeNotApplied, codeInDoubt} {
		if bytes.HasPrefix(reply.Bytes, []byte(code)) && c.s.ServesStrongKeys != nil && !c.s.ServesStrongKeys() {
			c.StartDrain()
		}
	}
}
