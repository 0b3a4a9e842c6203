package admin

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/query/bulkdelete"
)

// deletePrefixRoute deletes all keys with a prefix, or estimates their number in a dry run.
const deletePrefixRoute = "DELETE /v1/keys"

// deleteQuery is the query string of deletePrefixRoute.
type deleteQuery struct {
	prefix   []byte
	dryRun   bool // Only estimate the number of keys
	progress bool // Stream the progress as JSON Lines
}

// parseDeleteQuery rejects what it does not understand. Ignoring a parameter, such as a listing's
// field condition, would delete more keys than the client intends.
func parseDeleteQuery(r *http.Request) (q deleteQuery, err error) {
	params, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return q, badRequestf("invalid query string: %v", err)
	}
	q.prefix = []byte(params.Get("prefix"))
	for name, values := range params {
		switch {
		case len(values) > 1:
			return q, badRequestf("parameter %q is repeated", name)
		case name == "dry_run":
			q.dryRun, err = strconv.ParseBool(values[0])
		case name == "progress":
			q.progress, err = strconv.ParseBool(values[0])
		case name != "prefix":
			return q, badRequestf("unknown parameter %q: use prefix, dry_run or progress", name)
		}
		if err != nil {
			return q, badRequestf("%s: %q is neither true nor false", name, values[0])
		}
	}
	return q, nil
}

// isDeleteDryRun lets the audit log recognize a delete request that changes nothing.
func isDeleteDryRun(r *http.Request) bool {
	q, err := parseDeleteQuery(r)
	return r.Pattern == deletePrefixRoute && err == nil && q.dryRun
}

func (s *Server) handleDeletePrefix(w http.ResponseWriter, r *http.Request) {
	if err := s.serveDeletePrefix(w, r); err != nil {
		s.writeError(w, err)
	}
}

func (s *Server) serveDeletePrefix(w http.ResponseWriter, r *http.Request) error {
	// Reject requests that a web page has made a browser send.
	if err := s.checkKeyOrigin(r); err != nil {
		return err
	}
	q, err := parseDeleteQuery(r)
	if err != nil {
		return err
	}
	clients, deleter := s.cfg.Clients(), s.cfg.Deleter()
	if clients == nil || deleter == nil {
		return s.notReadyError()
	}
	// Without an error, a nil grant allows everything.
	grant, httpErr := s.authenticate(w, r)
	maxKeyLen, _ := clients.Limits()
	switch {
	case httpErr != nil:
		return *httpErr
	case len(q.prefix) == 0 || len(q.prefix) > maxKeyLen:
		return badRequestf("prefix: must have 1 to %d bytes", maxKeyLen)
	case grant != nil && !grant.AllowsKey(access.Write, q.prefix):
		return httpError{errcode.PermissionDenied, "permission denied: you may not write all keys with this prefix"}
	case !q.dryRun:
		return s.runDelete(w, r, deleter, q)
	}
	n, err := clients.Lister().EstimateCount(r.Context(), [][]byte{q.prefix})
	if err != nil {
		return err
	}
	unreachable, err := deleter.PredictUnreachable(r.Context(), q.prefix)
	estimate := api.DeleteEstimate{Count: n.Keys, Margin: n.Within, DeleteWarning: newDeleteWarning(unreachable)}
	s.respondJSON(w, estimate, err)
	return nil
}

// newDeleteWarning describes the nodes that a delete does not reach.
func newDeleteWarning(unreachable []kv.NodeID) (w api.DeleteWarning) {
	if len(unreachable) > 0 {
		w.Unreachable = api.FormatNodeIDs(unreachable)
		w.Warning = "unreachable or lagging nodes: " + strings.Join(w.Unreachable, ", ") +
			". If such a node is still running, it serves the old always-writable keys until it reconnects. " +
			"Stop it or move its clients to other nodes."
	}
	return w
}

// runDelete deletes the keys and writes the response, unless it returns an error.
func (s *Server) runDelete(w http.ResponseWriter, r *http.Request, deleter *bulkdelete.Deleter, q deleteQuery) error {
	out := &streamWriter{w: w, controller: http.NewResponseController(w)}
	out.clearDeadlines()
	var state api.DeleteProgress
	sendState := func() {
		if err := json.NewEncoder(out).Encode(state); err != nil { // The lost connection also cancels the delete.
			s.cfg.Log.Debug("failed to write an HTTP response", "err", err)
		}
	}
	w.Header().Set("Content-Type", "application/json")
	if q.progress {
		w.Header().Set("Content-Type", "application/x-ndjson")
	}
	err := deleter.Delete(r.Context(), q.prefix, func(p bulkdelete.Progress) {
		state = api.DeleteProgress{
			Deleted:       p.Deleted,
			Fraction:      p.Fraction,
			DeleteWarning: newDeleteWarning(p.Unreachable),
		}
		if q.progress {
			sendState()
		}
	})
	event := auditEventOf(r)
	event.Detail = fmt.Sprint("deleted=", state.Deleted)
	if len(state.Unreachable) > 0 {
		event.Detail += " unreachable=" + strings.Join(state.Unreachable, ",")
	}
	state.Done = err == nil
	if err != nil {
		if !out.started {
			return err
		}
		state.Error = api.EscapeControls(err.Error())
		event.Outcome = api.OutcomeInDoubt
		event.Error = err.Error()
	}
	sendState()
	return nil
}
