package loader

import (
	"net/url"
	"slices"
	"strings"

	"unkai/internal/base/prefixes"
)

// Namespace is how the cluster treats a key. The zero value describes a strong key without limits.
type Namespace struct {
	IsAlwaysWritable bool
	IsCache          bool
	HasMaxTTL        bool
}

// namespaceTable holds the reply to "stats namespaces".
type namespaceTable struct {
	byPrefix      prefixes.Table[Namespace]
	gatewayPrefix string
}

func parseNamespaces(stats map[string]string) namespaceTable {
	byPrefix := map[string]Namespace{}
	for name, value := range stats {
		escaped, isPrefix := strings.CutPrefix(name, "prefix:")
		prefix, err := url.QueryUnescape(escaped)
		if !isPrefix || err != nil { // A later release may add other lines
			continue
		}
		settings := strings.Split(value, ",")
		byPrefix[prefix] = Namespace{
			IsAlwaysWritable: slices.Contains(settings, "always_writable"),
			IsCache:          slices.Contains(settings, "evict"),
			HasMaxTTL:        slices.Contains(settings, "max_ttl"),
		}
	}
	return namespaceTable{prefixes.NewTable(byPrefix), stats["gateway_prefix"]}
}

// GatewayPrefix returns what the endpoints prepend to every key.
func (l *Loader) GatewayPrefix() string { return l.namespaces.gatewayPrefix }

// Namespace returns the namespace that a key had when the Loader started. It is safe for concurrent use.
func (l *Loader) Namespace(key []byte) Namespace {
	_, ns := l.namespaces.byPrefix.Find(key)
	return ns
}
