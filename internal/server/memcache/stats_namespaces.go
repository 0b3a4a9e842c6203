package memcache

import (
	"bytes"
	"net/url"
	"slices"

	"unkai/internal/core/topology"
	"unkai/internal/server/frontend"
)

// listNamespaceStats returns the lines of "stats namespaces", from which an import learns how the cluster treats
// its keys. The prefixes are relative to a gateway's. The reply omits the namespaces in which the client has no keys.
func (c *conn) listNamespaceStats() []frontend.Stat {
	table, outer := c.s.cfg.Namespaces(), []byte(c.s.cfg.NamespacePrefix)
	stats := []frontend.Stat{describeNamespace(table, nil, table.Namespace(outer))}
	if len(outer) > 0 { // It counts toward the length at which a Redis key is shortened
		stats = append(stats, frontend.Stat{Name: "gateway_prefix", Value: c.s.cfg.NamespacePrefix})
	}
	for i := range table.Namespaces {
		prefix, isInside := bytes.CutPrefix(table.Namespaces[i].Prefix, outer)
		if isInside && len(prefix) > 0 && c.mayUseKeysUnder(prefix) {
			stats = append(stats, describeNamespace(table, prefix, &table.Namespaces[i]))
		}
	}
	return stats
}

// mayUseKeysUnder reports whether the client may use any key with a prefix. A grant without prefixes covers all keys.
func (c *conn) mayUseKeysUnder(prefix []byte) bool {
	overlaps := func(own []byte) bool { return bytes.HasPrefix(own, prefix) || bytes.HasPrefix(prefix, own) }
	return c.Grant == nil || len(c.Grant.Prefixes) == 0 || slices.ContainsFunc(c.Grant.Prefixes, overlaps)
}

// describeNamespace accepts a nil ns, which stands for the keys without a namespace.
func describeNamespace(table *topology.NamespaceTable, prefix []byte, ns *topology.Namespace) frontend.Stat {
	stat := frontend.Stat{Name: "prefix:" + url.QueryEscape(string(prefix)), Value: "strong"}
	if ns == nil {
		return stat
	}
	if table.Mode(ns) == topology.Eventual {
		stat.Value = "always_writable"
	}
	if ns.Evict {
		stat.Value += ",evict"
	}
	if ns.MaxTTL > 0 {
		stat.Value += ",max_ttl"
	}
	return stat
}
