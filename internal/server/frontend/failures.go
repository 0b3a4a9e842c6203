package frontend

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"

	"unkai/internal/api"
	"unkai/internal/core/errcode"
	"unkai/internal/core/kv"
	"unkai/internal/core/rediscmd"
	"unkai/internal/core/resp"
	"unkai/internal/health/finding"
	"unkai/internal/telemetry/failures"
)

// clientFailures has a meter for each class, so that many reads cannot hide that all writes fail.
type clientFailures struct {
	reads, writes, connections failures.Meter
	listings, flushes          callMeter
	namespaces                 NamespaceMeters
}

// callMeter meters a class of requests that are not operations, and so have no other count.
type callMeter struct {
	failures.Meter
	total atomic.Int64
}

// record counts a call, and its failure if err is set. It ignores a call that was invalid or canceled, which says
// nothing about the server's health.
func (m *callMeter) record(err error) {
	if err != nil && (IsClientMistake(err) || errors.Is(err, context.Canceled)) {
		return
	}
	m.total.Add(1)
	if err != nil {
		m.Record(err, m.total.Load)
	}
}

// meteredLister meters the key listings and queries of all protocols.
type meteredLister struct {
	inner Lister
	s     *Server
}

func (l meteredLister) ListPage(ctx context.Context, q *kv.List) (kv.Page, error) {
	page, err := l.inner.ListPage(ctx, q)
	l.s.failures.listings.record(l.s.NameNodes(err))
	return page, err
}

func (l meteredLister) EstimateCount(ctx context.Context, prefixes [][]byte) (kv.Count, error) {
	count, err := l.inner.EstimateCount(ctx, prefixes)
	l.s.failures.listings.record(l.s.NameNodes(err))
	return count, err
}

// ClientError is an error that only the client can avoid. It does not affect the server's health.
type ClientError string

func (e ClientError) Error() string { return string(e) }

// clientMistakes holds the errors of other packages that count as a [ClientError]. kv.ErrQuestion is an invalid query.
var clientMistakes = []error{
	resp.ErrArgTooLarge, rediscmd.ErrTooManySteps, kv.ErrQuestion,
}

// IsClientMistake reports whether a request would have failed on any server.
func IsClientMistake(err error) bool {
	_, isDenied := errors.AsType[PermissionError](err)
	_, isInvalid := errors.AsType[ClientError](err)
	isListed := slices.ContainsFunc(clientMistakes, func(mistake error) bool { return errors.Is(err, mistake) })
	return isDenied || isInvalid || isListed || errcode.Of(err) == errcode.ValueTooLarge
}

// meterFailure counts a failed operation. op is nil for flush_all, which FlushKeys counts.
func (s *Server) meterFailure(op *kv.Op, err error) {
	switch {
	case op == nil || IsClientMistake(err):
	case IsNamespaceLimit(err):
		// A namespace at its limit has its own meter, so that it does not make the server look unhealthy. Those
		// meters are few, and without a free one the failure counts as an ordinary failed write.
		ns := s.cfg.Namespaces().Namespace(append([]byte(s.cfg.NamespacePrefix), op.Key...))
		if !s.failures.namespaces.Record(ns, err, s.countWrites) {
			s.failures.writes.Record(err, s.countWrites)
		}
	case op.Kind == kv.Get:
		s.failures.reads.Record(err, s.countReads)
	default:
		s.failures.writes.Record(err, s.countWrites)
	}
}

// meterRejection counts a connection that the server could not serve.
func (s *Server) meterRejection(err error) { s.failures.connections.Record(err, s.countConnections) }

func (s *Server) countReads() int64 {
	reads, _ := s.CountOperations()
	return reads
}

func (s *Server) countWrites() int64 {
	_, writes := s.CountOperations()
	return writes
}

func (s *Server) countConnections() int64 { return s.total.opened.Load() + s.total.rejected.Load() }

// CountOperations returns the reads and writes since the server started, including those that have failed.
func (s *Server) CountOperations() (reads, writes int64) {
	for kind, durations := range s.Durations() {
		if kv.Kind(kind) == kv.Get {
			reads = int64(durations.Count())
		} else {
			writes += int64(durations.Count())
		}
	}
	return reads, writes
}

// IsFailing reports whether the server keeps failing requests or connections.
func (s *Server) IsFailing() bool {
	f := &s.failures
	operationsFail := f.reads.IsFailing() || f.writes.IsFailing()
	callsFail := f.listings.IsFailing() || f.flushes.IsFailing()
	return operationsFail || callsFail || f.connections.IsFailing()
}

// HasFullNamespace reports whether a namespace keeps rejecting the writes of the server's clients at its --max-bytes.
func (s *Server) HasFullNamespace() bool { return s.failures.namespaces.HasFullNamespace() }

// IsRejectingClients reports whether the server keeps rejecting connections, and still has no free slot.
func (s *Server) IsRejectingClients() bool {
	return s.failures.connections.IsFailing() && s.OpenConnections() >= int64(s.cfg.MaxConns)
}

func (s *Server) listFailures() (out []api.Finding) {
	add := func(kind *finding.Kind, class string, summary *failures.Summary) {
		if summary != nil {
			out = append(out, NewFailureFinding(kind, class, summary))
		}
	}
	add(finding.RequestsFailing, "writes", s.failures.writes.Summarize(s.countWrites))
	add(finding.RequestsFailing, "reads", s.failures.reads.Summarize(s.countReads))
	listings := &s.failures.listings
	add(finding.RequestsFailing, "key listings and queries", listings.Summarize(listings.total.Load))
	add(finding.RequestsFailing, "flushes", s.failures.flushes.Summarize(s.failures.flushes.total.Load))
	add(finding.ConnectionsFailing, "new connections", s.failures.connections.Summarize(s.countConnections))
	return append(out, s.failures.namespaces.ListFindings()...)
}

// NewFailureFinding describes the failures of a class of requests, such as "writes".
func NewFailureFinding(kind *finding.Kind, class string, s *failures.Summary) api.Finding {
	share := fmt.Sprintf("%d%%", 100*s.Failed/s.Total)
	if 100*s.Failed < s.Total {
		share = "below 1%"
	}
	const fact = "%d of %d %s (%s) failed in the last %v, most often with: %s"
	return kind.New(fact, s.Failed, s.Total, class, share, s.Period, s.Cause)
}
