package frontend

import (
	"bytes"
	"errors"

	"unkai/internal/core/rediskey"
	"unkai/internal/core/topology"
	"unkai/internal/query/bulkdelete"
)

// This file turns the flush commands of all protocols into a scope. A Redis database is a key prefix (package
// rediskey). Database 0 has the empty prefix, and holds the keys outside rediskey.ReservedPrefix. memcached's
// clients use database 0. With --flush-prefix, a flush removes only keys that have that prefix.

// ErrFlushDisabled is the error with which Config.Flush reports that flush_all is disabled
// on the node to which a gateway sent it. The client gets the same reply as with Config.DisableFlushAll.
var ErrFlushDisabled = errors.New("flush_all is disabled by --disable-flush-all")

// ErrOutsideFlushPrefix is the refusal of a flush whose database --flush-prefix excludes.
const ErrOutsideFlushPrefix = ClientError("this database has no keys within --flush-prefix")

// ScopeOfDatabase returns the keys that a flush of a database covers. It also returns the scope with
// ErrOutsideFlushPrefix, so that the caller can audit the refusal.
func (s *Server) ScopeOfDatabase(db int) (topology.FlushScope, error) {
	prefix := []byte(rediskey.Prefix(db))
	allowed := s.cfg.FlushPrefix
	if bytes.HasPrefix(allowed, prefix) {
		prefix = allowed
	}
	scope := topology.FlushScope{Prefix: prefix}
	if !bytes.HasPrefix(prefix, allowed) || (db == 0 && rediskey.IsReserved(prefix)) {
		return scope, ErrOutsideFlushPrefix
	}
	if reserved := []byte(rediskey.ReservedPrefix); bytes.HasPrefix(reserved, prefix) {
		scope.Parts = []topology.FlushPart{{Prefix: reserved, IsSpared: true}}
	}
	return scope, nil
}

// FlushKeys calls Config.Flush, and counts the outcome for the server's health.
func (s *Server) FlushKeys(req bulkdelete.FlushRequest) error {
	err := s.cfg.Flush(s.Context(), req)
	s.failures.flushes.record(s.NameNodes(err))
	return err
}
