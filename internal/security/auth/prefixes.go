package auth

import (
	"strings"

	"unkai/internal/core/rediskey"
)

// DeclaredPrefix returns the longest start of a client's key that is the prefix of a namespace, an index, a user or a
// Redis database. Such a prefix is configuration, so the audit log can show it while it hides the rest of the key.
// The topology's prefixes include the one that a gateway prepends (Config.Prefix); key and the result do not.
// a may be nil.
func (a *Authenticator) DeclaredPrefix(key string) string {
	if a == nil || a.cfg.Topology() == nil {
		return ""
	}
	top, stored := a.cfg.Topology(), a.cfg.Prefix+key
	longest := len(a.cfg.Prefix)
	consider := func(prefix string) {
		if strings.HasPrefix(stored, prefix) {
			longest = max(longest, len(prefix))
		}
	}
	if ns := top.Namespace([]byte(stored)); ns != nil {
		consider(string(ns.Prefix))
	}
	for _, index := range top.Indexes {
		consider(string(index.Prefix))
	}
	for _, u := range top.Users {
		for _, prefix := range u.Prefixes {
			consider(string(prefix))
		}
	}
	for db := range rediskey.Databases {
		consider(a.cfg.Prefix + rediskey.Prefix(db))
	}
	return stored[len(a.cfg.Prefix):longest]
}
