package redis

import (
	"errors"
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/server/frontend"
)

// isFlushMode reports whether the options of a flush are valid. ASYNC waits too.
func isFlushMode(options [][]byte) bool {
	if len(options) == 0 {
		return true
	}
	return len(options) == 1 && slices.Contains([]string{"sync", "async"}, rediscmd.Keyword(options[0]))
}

func (c *conn) RunFlushAll(args [][]byte) resp.Value {
	return c.flushKeys(args, frontend.FlushCommand{DB: frontend.AllDatabases})
}

func (c *conn) RunFlushDB(args [][]byte) resp.Value {
	return c.flushKeys(args, frontend.FlushCommand{DB: c.db, IsFlushDB: true})
}

// flushKeys also audits the requests that it rejects, so the command table admits them before a login.
func (c *conn) flushKeys(args [][]byte, cmd frontend.FlushCommand) resp.Value {
	c.Counts[frontend.CmdFlush]++
	switch {
	case c.Client.NeedsLogin():
		c.AuditFlush(cmd, api.OutcomeDenied, "authentication required")
		return c.requestLogin()
	case !isFlushMode(args[1:]):
		c.AuditFlush(cmd, api.OutcomeRejected, "syntax error")
		return rediscmd.SyntaxError
	}
	switch err := c.FlushKeys(cmd); {
	case err == nil:
		return resp.OK
	case errors.Is(err, frontend.ErrNoCache):
		return rediscmd.Unsupported(err.Error() + "; " + frontend.FlushRemedy)
	case errors.As(err, new(frontend.NotAppliedError)):
		return notApplied(err)
	default: // describeFailure replies NOPERM to a denied flush, and reports any other error as in doubt
		return describeFailure(&kv.Result{Status: kv.InDoubt, Err: err})
	}
}
