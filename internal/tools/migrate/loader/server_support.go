package loader

import (
	"slices"
	"strconv"

	"unkai/internal/core/command"
	"unkai/internal/core/kv"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/tools/migrate/records"
)

// maxMultiValueBytes exceeds the largest record that a cluster stores. It leaves room for the header lines
// in the largest request that a node accepts.
const maxMultiValueBytes = kv.MaxValueLen - 3<<20

// fitsOneRequest reports whether a node accepts a record with all of its siblings.
func fitsOneRequest(r *records.Record) bool {
	return len(r.Siblings) <= kv.MaxBeside && r.Size() <= maxMultiValueBytes
}

// needsAllValues reports whether a record is written with its siblings and explicit index terms. memcached accepts
// only one value. The Loader omits what the server cannot store, and reports that in Counts.
//
// A plain number in an always-writable namespace needs this kind of write too, because no other marks the number as the
// restored total of a counter (kv.Op.Restored).
func (l *Loader) needsAllValues(r *records.Record) bool {
	isPlainValue := len(r.Siblings) == 0 && !terms.HasMagicPrefix(r.Value)
	_, isNumber := command.ParseNumber(r.Value)
	isTotal := isNumber && l.Namespace(r.Key).IsAlwaysWritable
	return l.isUnkai && (isTotal || !isPlainValue) && fitsOneRequest(r)
}

// lacksStale reports whether stats come from a server that would store a stale value as a valid one.
// A value is stale if a client has invalidated it with the meta protocol (kv.Item.Stale).
func lacksStale(stats map[string]string) bool {
	level, _ := strconv.Atoi(stats["unkai_feature_level"]) // memcached does not report it
	return level < topology.StaleCopyLevel
}

func hasStaleValue(r *records.Record) bool {
	return r.Stale || slices.ContainsFunc(r.Siblings, func(it kv.Item) bool { return it.Stale })
}
