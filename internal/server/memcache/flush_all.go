package memcache

import (
	"cmp"
	"errors"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/query/bulkdelete"
	"unkai/internal/server/frontend"
)

// parseFlushAll parses "flush_all [DELAY] [noreply]". It returns a deferred command, or nil for an invalid request.
// Every attempt is recorded in the audit log.
func (c *conn) parseFlushAll(rest []byte) func() {
	var f [maxFields][]byte
	n := splitFields(rest, &f)
	if n > 2 {
		c.auditFlush(0, api.OutcomeRejected, "too many arguments")
		c.addLineReply("ERROR")
		return nil
	}
	quiet := n > 0 && isNoreply(f[n-1])
	var at int64 // 0 means immediately, regardless of the flushing node's clock
	hasDelay := n == 2 || (n == 1 && !quiet)
	if hasDelay {
		seconds, ok := parseInt(f[0])
		if !ok && !c.s.cfg.DisableFlushAll { // memcached checks -F before it parses the delay
			c.auditFlush(0, api.OutcomeRejected, "invalid delay")
			c.replyUnlessQuiet(quiet, badExpiry)
			return nil
		}
		if ok && seconds > 0 {
			at = textExpiry(seconds, c.s.cfg.Now())
		}
	}
	return func() { c.handleFlushAll(&request{quiet: quiet, text: "OK"}, at) }
}

// handleFlushAll flushes database 0 at the given time in Unix milliseconds, and replies to req.
func (c *conn) handleFlushAll(req *request, at int64) {
	c.Counts[frontend.CmdFlush]++
	if c.s.cfg.DisableFlushAll {
		c.rejectDisabledFlush(req, at)
		return
	}
	if c.Grant != nil && !c.Grant.AllowsKey(access.Write, c.s.cfg.FlushPrefix) {
		action := "write all keys"
		if len(c.s.cfg.FlushPrefix) > 0 {
			action += " that start with " + string(c.s.cfg.FlushPrefix)
		}
		res := c.DeniedResult(action)
		c.auditFlush(at, api.OutcomeDenied, res.Err.Error())
		c.reportFailure(req, nil, res)
		return
	}
	scope, err := c.s.ScopeOfDatabase(0)
	if err != nil {
		err = frontend.NotAppliedError{Err: err}
	} else {
		err = c.s.FlushKeys(bulkdelete.FlushRequest{Scope: scope, At: at})
	}
	var notApplied frontend.NotAppliedError
	switch {
	case errors.Is(err, frontend.ErrFlushDisabled):
		c.rejectDisabledFlush(req, at)
	case errors.As(err, &notApplied):
		c.auditFlush(at, api.OutcomeFailed, err.Error())
		c.reportFailure(req, nil, &unkai.Result{Status: unkai.Failed, Err: notApplied.Err})
	case err != nil:
		c.auditFlush(at, api.OutcomeInDoubt, err.Error())
		c.s.cfg.Log.Error("flush_all failed", "err", err,
			"hint", "run 'unkai status' to check that a majority of the managers is reachable, then repeat the command")
		c.reportFailure(req, nil, &unkai.Result{Status: unkai.InDoubt, Err: err})
	default:
		c.auditFlush(at, api.OutcomeOK, "")
		if !req.quiet {
			c.finishReply(req)
		}
	}
}

// rejectDisabledFlush replies as memcached -F does: noreply suppresses the text error, but a quiet
// binary request gets one. The connection stays open.
func (c *conn) rejectDisabledFlush(req *request, at int64) {
	c.auditFlush(at, api.OutcomeDenied, frontend.ErrFlushDisabled.Error())
	if req.format.isBinary() {
		c.appendTextPacket(req, authFailure, "")
	} else if !req.quiet {
		c.appendLine("CLIENT_ERROR flush_all not allowed")
	}
}

// auditUnauthenticatedFlush records a flush_all that was sent before a required login.
func (c *conn) auditUnauthenticatedFlush() {
	c.auditFlush(0, api.OutcomeDenied, "authentication required")
}

func (c *conn) auditFlush(at int64, outcome, reason string) {
	target := "cluster"
	if c.s.cfg.FlushPrefix != nil { // It is empty if --flush-prefix equals the gateway's key prefix
		target = cmp.Or(string(c.s.cfg.FlushPrefix), api.AllKeys)
	}
	event := api.Event{Action: "flush_all", Target: target, Detail: frontend.FormatFlushTime(at), Error: reason}
	c.Audit(event, outcome)
}
