package admin

import (
	"strconv"
	"strings"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/telemetry/stat"
)

// maxNamespaceLabels is how many namespaces, in prefix order, get their own label. The others share
// one label.
// The limit bounds the number of time series.
const maxNamespaceLabels = 100

// These labels cannot collide with a prefix, because a namespace's prefix contains no spaces.
const (
	otherKeys       = "all other keys"
	otherNamespaces = "all other namespaces"
)

// reportNamespaces declares the metrics of the namespaces. The gauges count a bucket on its first reachable replica, so
// the next replica reports the keys of a node that is down.
func reportNamespaces(out *stat.Set, all []api.Namespace) {
	var previous stat.Set
	for i, n := range all {
		label := namespaceLabel(n.Prefix)
		if i > maxNamespaceLabels { // Entry 0 is the default for all other keys.
			label = otherNamespaces
		}
		values := describeNamespace(&n, "namespace", label)
		if i <= maxNamespaceLabels+1 {
			*out, previous = append(*out, values...), values
			continue
		}
		// The first namespace beyond the limit has declared the series for otherNamespaces. previous points to those
		// values in out, and each further namespace is added to them.
		for j, sum := range previous {
			sum.Value = sum.Number() + values[j].Number()
		}
	}
}

func describeNamespace(n *api.Namespace, labels ...string) (out stat.Set) {
	out.Add(n.Keys).Metric("namespace_keys",
		"Keys in the namespace for which this node is the first reachable replica. Sum over all nodes for the cluster's total.", labels...)
	out.Add(n.Bytes).Metric("namespace_bytes",
		"Size in bytes of the namespace's keys and values for which this node is the first reachable replica.", labels...)
	out.Add(n.KeysWithSiblings).Metric("namespace_keys_with_siblings",
		"Keys in the namespace that have siblings (conflicting versions) and for which this node is the first reachable replica.", labels...)
	out.Add(n.Operations).
		Metric("namespace_operations_total", "Operations on the namespace that this node has run.", labels...)
	out.Add(n.Conflicts).Metric("namespace_conflicts_total",
		"Reads of the namespace at this node that found siblings (conflicting versions).", labels...)
	out.Add(n.Evictions).Metric("namespace_evictions_total",
		"Keys of the namespace that this node has evicted. Sum over all nodes for the cluster's total.", labels...)
	return out
}

// namespaceLabel returns a prefix as a label. It quotes a prefix that is not printable UTF-8, and
// one that could equal another prefix in quotes.
func namespaceLabel(prefix string) string {
	switch {
	case prefix == "":
		return otherKeys
	case !utf8.ValidString(prefix), strings.ContainsFunc(prefix, api.IsControl):
		return strconv.QuoteToASCII(prefix)
	case prefix[0] == '"' && strings.Contains(prefix, `\`):
		return strconv.QuoteToASCII(prefix)
	}
	return prefix
}
