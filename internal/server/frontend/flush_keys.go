package frontend

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"unkai/internal/api"
	"unkai/internal/cluster/gatewaylink"
	"unkai/internal/core/access"
	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
	"unkai/internal/query/bulkdelete"
)

// This file decides what the flush commands of all protocols remove. Frameworks send a flush to clear their cache, so
// a flush that covers a cache removes only the keys of caches, and of those only the ones that the client may write.
// That needs no setting. A flush that covers no cache would remove durable keys, and checkDurableFlush decides
// whether it may.
//
// A Redis database is a key prefix (package rediskey). Database 0 has the empty prefix, and holds the keys outside
// rediskey.ReservedPrefix. memcached's clients use database 0.

// FlushCommand is a client's flush_all, FLUSHDB or FLUSHALL.
type FlushCommand struct {
	DB        int   // AllDatabases for FLUSHALL
	IsFlushDB bool  // The command is FLUSHDB
	At        int64 // The time of the flush in Unix milliseconds; 0 means now
}

// AllDatabases is the FlushCommand.DB of a flush that covers every database.
const AllDatabases = -1

// ErrNoCache is the refusal of a flush of durable keys. The error that wraps it adds the reason.
const ErrNoCache = ClientError("the flush covers no cache")

// The reason and the remedy with which a protocol records ErrNoCache as a refusal.
const (
	ReasonNoCache = "no_cache"
	FlushRemedy   = "declare the cache with 'unkai namespace set PREFIX --evict'; see docs/FLUSHING.md"
)

// FlushKeys runs a flush and audits it. If the flush had no effect, the error is a PermissionError, ErrNoCache or a
// NotAppliedError. After any other error, the outcome is in doubt.
func (c *Conn) FlushKeys(cmd FlushCommand) error {
	scope, err := c.authorizeFlush(cmd)
	if err == nil {
		err = c.s.runFlush(bulkdelete.FlushRequest{Scope: scope, At: cmd.At})
	}
	if errors.Is(err, bulkdelete.ErrNotStarted) || errors.Is(err, gatewaylink.ErrNotSent) {
		err = NotAppliedError{Err: err}
	}
	switch _, isNotApplied := errors.AsType[NotAppliedError](err); {
	case err == nil:
		c.AuditFlush(cmd, api.OutcomeOK, "")
	case isNotApplied:
		c.AuditFlush(cmd, api.OutcomeFailed, err.Error())
	case IsClientMistake(err):
		c.AuditFlush(cmd, api.OutcomeDenied, err.Error())
	default:
		c.AuditFlush(cmd, api.OutcomeInDoubt, err.Error())
	}
	return err
}

// runFlush calls Config.Flush, and counts the outcome for the server's health.
func (s *Server) runFlush(req bulkdelete.FlushRequest) error {
	err := s.cfg.Flush(s.Context(), req)
	s.failures.flushes.record(s.NameNodes(err))
	return err
}

// scopeOf returns the keys that a command covers within --flush-prefix, as clients see them. It returns false if
// there are none.
func (s *Server) scopeOf(cmd FlushCommand) (topology.FlushScope, bool) {
	allowed := s.cfg.FlushPrefix
	if cmd.DB == AllDatabases {
		return topology.FlushScope{Prefix: allowed}, true
	}
	// The scope is the intersection of the database and --flush-prefix. If one prefix starts with the other, that is
	// the longer one. Otherwise the intersection is empty, which the last line reports.
	prefix := []byte(rediskey.Prefix(cmd.DB))
	if bytes.HasPrefix(allowed, prefix) {
		prefix = allowed
	}
	scope := topology.FlushScope{Prefix: prefix}
	// The other databases lie under the empty prefix of database 0, so a flush of that database must spare them.
	if reserved := []byte(rediskey.ReservedPrefix); bytes.HasPrefix(reserved, prefix) {
		scope.Parts = []topology.FlushPart{{Prefix: reserved, IsSpared: true}}
	}
	isInDatabase := cmd.DB != 0 || !rediskey.IsReserved(prefix)
	return scope, isInDatabase && bytes.HasPrefix(prefix, allowed)
}

// findCaches returns the part of a scope that belongs to caches, or false if there is none. Both scopes are as
// clients see them.
func (s *Server) findCaches(scope topology.FlushScope) (topology.FlushScope, bool) {
	table, hidden := s.cfg.Namespaces(), []byte(s.cfg.NamespacePrefix)
	var prefixes [][]byte
	for i := range table.Namespaces {
		prefixes = append(prefixes, bytes.TrimPrefix(table.Namespaces[i].Prefix, hidden))
	}
	return scope.Filter(prefixes, func(key []byte) bool { return table.IsEvictable(slices.Concat(hidden, key)) })
}

// authorizeFlush returns the stored keys that a command may remove.
func (c *Conn) authorizeFlush(cmd FlushCommand) (_ topology.FlushScope, err error) {
	scope, hasKeys := c.s.scopeOf(cmd)
	if !hasKeys {
		return scope, refuseFlush(errors.New("this database has no keys within --flush-prefix"))
	}
	mayWrite := func(key []byte) bool { return c.Grant == nil || c.Grant.AllowsKey(access.Write, key) }
	switch caches, hasCache := c.s.findCaches(scope); {
	case hasCache && c.Grant == nil:
		scope = caches
	case hasCache:
		scope, hasKeys = caches.Filter(c.Grant.Prefixes, mayWrite)
		if !hasKeys {
			err = c.DeniedResult("write the keys of these caches").Err
		}
	case mayWrite(scope.Prefix):
		err = c.s.checkDurableFlush(cmd)
	case len(scope.Prefix) == 0:
		err = c.DeniedResult("write all keys").Err
	default:
		err = c.DeniedResult("write all keys that start with " + string(scope.Prefix)).Err
	}
	return scope.Under([]byte(c.s.cfg.NamespacePrefix)), err
}

// checkDurableFlush returns an error unless a command may remove keys outside caches.
func (s *Server) checkDurableFlush(cmd FlushCommand) error {
	switch _, hasCache := s.findCaches(topology.FlushScope{}); { // The zero scope covers all keys
	case s.cfg.FlushPrefix != nil: // The operator has chosen these keys
		return nil
	case s.cfg.DisableFlushAll:
		return refuseFlush(gatewaylink.ErrFlushDisabled)
	case hasCache:
		return refuseFlush(errors.New("all other keys are protected once a cache is declared"))
	case s.cfg.NamespacePrefix != "" && !cmd.IsFlushDB:
		return refuseFlush(errors.New("a gateway with --prefix needs --flush-prefix to flush all other keys"))
	case s.cfg.CheckFlush == nil:
		return nil
	}
	err := s.cfg.CheckFlush(s.Context())
	if errors.Is(err, gatewaylink.ErrFlushDisabled) {
		return refuseFlush(err)
	}
	return err
}

func refuseFlush(reason error) error { return fmt.Errorf("%w, and %w", ErrNoCache, reason) }

// AuditFlush records a flush in the audit log. A protocol calls it only for a request that does not reach FlushKeys.
func (c *Conn) AuditFlush(cmd FlushCommand, outcome, reason string) {
	event := api.Event{Action: "flush_all", Error: reason}
	scope, _ := c.s.scopeOf(cmd)
	switch caches, hasCache := c.s.findCaches(scope); {
	case hasCache:
		event.Target = cmp.Or(string(bytes.Join(caches.CoveredPrefixes(), []byte(" "))), api.AllKeys)
	case cmd.IsFlushDB || c.s.cfg.FlushPrefix != nil:
		event.Target = cmp.Or(string(scope.Prefix), api.AllKeys)
	default:
		event.Target = "cluster"
	}
	switch {
	case cmd.IsFlushDB:
		event.Action = "flushdb"
		event.Detail = "db=" + strconv.Itoa(cmd.DB)
	case cmd.At != 0:
		event.Detail = "at=" + time.UnixMilli(cmd.At).UTC().Format(time.RFC3339)
	}
	c.Audit(event, outcome)
}
