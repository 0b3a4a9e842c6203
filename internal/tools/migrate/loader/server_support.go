package loader

import (
	"slices"
	"strconv"
	"time"

	"unkai"
	"unkai/internal/base/wait"
	"unkai/internal/clients/netclient"
	"unkai/internal/core/terms"
	"unkai/internal/core/topology"
	"unkai/internal/tools/migrate/records"
)

// serverSupport describes what the server can store with one request.
//
// The Loader probes the server at the first record that has siblings or explicit index terms. It omits what the
// server cannot store, and reports that in Counts.
type serverSupport byte

const (
	supportUnknown serverSupport = iota
	supportOneValue
	supportSiblings
	supportTerms // Siblings and explicit index terms
)

// maxMultiValueBytes exceeds the largest record that a cluster stores. It leaves room for the header lines
// in the largest request that a node accepts.
const maxMultiValueBytes = unkai.MaxValueLen - 3<<20

// fitsOneRequest reports whether a node accepts a record with all of its siblings.
func fitsOneRequest(r *records.Record) bool {
	return len(r.Siblings) <= unkai.MaxBeside && r.Size() <= maxMultiValueBytes
}

// supportFor returns how a record can be stored. memcached accepts only one value, without index terms.
func (l *Loader) supportFor(r *records.Record) serverSupport {
	isPlainValue := len(r.Siblings) == 0 && !terms.HasMagicPrefix(r.Value)
	if isPlainValue || !fitsOneRequest(r) {
		return supportOneValue
	}
	deadline := time.Now().Add(l.cfg.RetryTimeout)
	for i := 0; l.support == supportUnknown && l.ctx.Err() == nil; i++ {
		endpoint := l.cfg.Endpoints[i%len(l.cfg.Endpoints)]
		hasSiblings, hasTerms, err := netclient.ProbeValueSupport(l.ctx, &l.cfg.Client, endpoint)
		switch {
		case err == nil && hasTerms:
			l.support = supportTerms
		case err == nil && hasSiblings:
			l.support = supportSiblings
		case err == nil:
			l.support = supportOneValue
		case time.Now().After(deadline):
			l.fail(err)
		case (i+1)%len(l.cfg.Endpoints) == 0:
			_ = wait.Sleep(l.ctx, maxBackoff) // The loop condition checks ctx
		}
	}
	return l.support
}

// lacksStale reports whether stats come from a server that would store a stale value as a valid one.
func lacksStale(stats map[string]string) bool {
	level, _ := strconv.Atoi(stats["unkai_feature_level"]) // memcached does not report it
	return level < topology.StaleCopyLevel
}

func hasStaleValue(r *records.Record) bool {
	return r.Stale || slices.ContainsFunc(r.Siblings, func(it unkai.Item) bool { return it.Stale })
}
