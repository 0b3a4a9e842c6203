package memcache

import (
	"errors"

	"unkai/internal/api"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/kv"
	"unkai/internal/server/frontend"
)

// parseFlushAll parses "flush_all [DELAY] [noreply]". It returns a deferred command, or nil for an invalid request.
// Every attempt is recorded in the audit log.
func (c *conn) parseFlushAll(rest []byte) func() {
	f, n := splitFields(rest)
	if n > 2 {
		c.AuditFlush(frontend.FlushCommand{}, api.OutcomeRejected, "too many arguments")
		c.addLineReply("ERROR")
		return nil
	}
	quiet := n > 0 && isNoreply(f[n-1])
	var at int64 // 0 means immediately, regardless of the flushing node's clock
	hasDelay := n == 2 || (n == 1 && !quiet)
	if hasDelay {
		seconds, ok := parseInt(f[0])
		if !ok {
			c.AuditFlush(frontend.FlushCommand{}, api.OutcomeRejected, "invalid delay")
			c.replyUnlessQuiet(quiet, badExpiry)
			return nil
		}
		if seconds > 0 {
			at = textExpiry(seconds, c.s.cfg.Now())
		}
	}
	return func() { c.handleFlushAll(&request{quiet: quiet, text: "OK"}, at) }
}

// handleFlushAll flushes database 0 at the given time in Unix milliseconds, and replies to req. With
// --disable-flush-all, it replies as memcached -F does: noreply suppresses the text error, but a quiet binary request
// gets one, and the connection stays open.
func (c *conn) handleFlushAll(req *request, at int64) {
	c.Counts[frontend.CmdFlush]++
	err := c.FlushKeys(frontend.FlushCommand{At: at})
	if errors.Is(err, frontend.ErrNoCache) {
		c.RecordRefusal("flush_all", frontend.ReasonNoCache, frontend.FlushRemedy)
	}
	isDisabled := errors.Is(err, gatewaylink.ErrFlushDisabled)
	switch {
	case isDisabled && req.format.isBinary():
		c.appendTextPacket(req, authFailure, "")
	case req.quiet && (isDisabled || err == nil):
	case isDisabled:
		c.appendLine("CLIENT_ERROR flush_all not allowed")
	case err == nil:
		c.finishReply(req)
	case frontend.IsClientMistake(err), errors.As(err, new(frontend.NotAppliedError)):
		c.reportFailure(req, nil, &kv.Result{Status: kv.Failed, Err: err})
	default:
		c.s.cfg.Log.Error("flush_all failed", "err", err,
			"hint", "run 'unkai status' to check that a majority of the managers is reachable, then repeat the command")
		c.reportFailure(req, nil, &kv.Result{Status: kv.InDoubt, Err: err})
	}
}

// auditUnauthenticatedFlush records a flush_all that was sent before a required login.
func (c *conn) auditUnauthenticatedFlush() {
	c.AuditFlush(frontend.FlushCommand{}, api.OutcomeDenied, "authentication required")
}
