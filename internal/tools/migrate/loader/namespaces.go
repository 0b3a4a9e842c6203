package loader

import (
	"maps"
	"net/url"
	"slices"
	"strings"
)

// Namespace is how the cluster treats a key. The zero value describes a strong key without limits.
type Namespace struct {
	IsAlwaysWritable bool
	IsCache          bool
	HasMaxTTL        bool
}

// namespaceTable holds the reply to "stats namespaces".
type namespaceTable struct {
	byPrefix      map[string]Namespace
	lengths       []int // Of the prefixes, in ascending order
	gatewayPrefix string
}

func parseNamespaces(stats map[string]string) namespaceTable {
	byPrefix, lengths := map[string]Namespace{}, map[int]bool{}
	for name, value := range stats {
		escaped, isPrefix := strings.CutPrefix(name, "prefix:")
		prefix, err := url.QueryUnescape(escaped)
		if !isPrefix || err != nil { // A later release may add other lines
			continue
		}
		settings := strings.Split(value, ",")
		lengths[len(prefix)] = true
		byPrefix[prefix] = Namespace{
			IsAlwaysWritable: slices.Contains(settings, "always_writable"),
			IsCache:          slices.Contains(settings, "evict"),
			HasMaxTTL:        slices.Contains(settings, "max_ttl"),
		}
	}
	return namespaceTable{byPrefix, slices.Sorted(maps.Keys(lengths)), stats["gateway_prefix"]}
}

// GatewayPrefix returns what the endpoints prepend to every key.
func (l *Loader) GatewayPrefix() string { return l.namespaces.gatewayPrefix }

// Namespace returns the namespace that a key had when the Loader started. It is safe for concurrent use.
func (l *Loader) Namespace(key []byte) Namespace {
	for _, n := range slices.Backward(l.namespaces.lengths) {
		if ns, found := l.namespaces.byPrefix[string(key[:min(n, len(key))])]; found {
			return ns
		}
	}
	return Namespace{}
}
