package redis

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/core/topology"
	"unkai/internal/query/bulkdelete"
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
	prefix := c.s.shared.FlushPrefix
	event := api.Event{Action: "flush_all", Target: "cluster"}
	// The prefix is nil without --flush-prefix. It is empty on a gateway whose key prefix equals --flush-prefix.
	if prefix != nil {
		event.Target = cmp.Or(string(prefix), api.AllKeys)
	}
	return c.flushKeys(args, event, prefix, func() error {
		return c.s.front.FlushKeys(bulkdelete.FlushRequest{Scope: topology.FlushScope{Prefix: prefix}})
	})
}

func (c *conn) RunFlushDB(args [][]byte) resp.Value {
	scope, err := c.s.front.ScopeOfDatabase(c.db)
	event := api.Event{
		Action: "flushdb",
		Target: cmp.Or(string(scope.Prefix), api.AllKeys),
		Detail: "db=" + strconv.Itoa(c.db),
	}
	return c.flushKeys(args, event, scope.Prefix, func() error {
		if err != nil {
			return err
		}
		return c.s.front.FlushKeys(bulkdelete.FlushRequest{Scope: scope, NamesDatabase: true})
	})
}

// flushKeys calls flush if the client may remove the keys with a prefix, and audits the outcome.
func (c *conn) flushKeys(args [][]byte, event api.Event, prefix []byte, flush func() error) resp.Value {
	c.Counts[frontend.CmdFlush]++
	var reply resp.Value
	outcome := api.OutcomeDenied
	switch {
	case c.Client.NeedsLogin():
		reply = c.requestLogin()
	case !isFlushMode(args[1:]):
		reply, outcome = rediscmd.SyntaxError, api.OutcomeRejected
	case c.s.shared.DisableFlushAll:
		reply, outcome = describeFlush(frontend.ErrFlushDisabled)
	case c.Grant != nil && !c.Grant.AllowsKey(access.Write, prefix):
		reply = c.deny("write all of these keys")
	default:
		reply, outcome = describeFlush(flush())
	}
	if reply.IsError() {
		_, event.Error, _ = strings.Cut(string(reply.Bytes), " ")
	}
	c.Audit(event, outcome)
	return reply
}

func describeFlush(err error) (reply resp.Value, outcome string) {
	switch {
	case err == nil:
		return resp.OK, api.OutcomeOK
	case errors.Is(err, frontend.ErrFlushDisabled):
		return resp.Error("ERR FLUSHDB and FLUSHALL are disabled by --disable-flush-all"), api.OutcomeDenied
	case errors.Is(err, frontend.ErrOutsideFlushPrefix), errors.Is(err, bulkdelete.ErrDurableKeys):
		return resp.Error("ERR " + err.Error()), api.OutcomeDenied
	case errors.As(err, new(frontend.NotAppliedError)):
		return notApplied(err), api.OutcomeFailed
	}
	return inDoubt(err), api.OutcomeInDoubt
}
