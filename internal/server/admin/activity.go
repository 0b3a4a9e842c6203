package admin

import (
	"context"
	"fmt"
	"slices"
	"time"
	"unicode/utf8"

	"unkai/internal/api"
	"unkai/internal/core/access"
	"unkai/internal/telemetry/failures"
)

// This file serves /v1/hot, the most requested keys, and /v1/slow, the recent slow operations. A client with the
// monitor permission may see these reports, but not every key in them. The handlers therefore hide the keys that
// the client's grant does not let it read.

// mayRead reports whether a client may see a key. A nil grant allows everything.
func mayRead(grant *access.Grant, key string) bool {
	return grant == nil || grant.AllowsKey(access.Read, []byte(key))
}

func (s *Server) handleHotKeys(ctx context.Context) (api.HotKeys, error) {
	report, err := s.cfg.Cluster.HotKeys(ctx)
	for i := range report.Keys {
		k := &report.Keys[i]
		if !mayRead(grantOf(ctx), k.Key) {
			k.Key, k.GroupHash, k.Hidden = "", "", true
		}
		k.KeyBase64 = binaryKey(k.Key)
	}
	return report, err
}

func (s *Server) handleSlowLog(ctx context.Context) (api.SlowLog, error) {
	report, err := s.cfg.Cluster.SlowOperations(ctx, 0) // 0 leaves the threshold unchanged
	for i := range report.Operations {
		op := &report.Operations[i]
		if !mayRead(grantOf(ctx), op.Key) {
			op.Key, op.GroupHash, op.Hidden = "", "", true
			op.Error = failures.HideQuoted(op.Error)
		}
		op.KeyBase64 = binaryKey(op.Key)
	}
	return report, err
}

// binaryKey returns the bytes of key, or nil if a JSON string can represent it.
func binaryKey(key string) []byte {
	if utf8.ValidString(key) {
		return nil
	}
	return []byte(key)
}

// redactImpairments returns a copy of ft, which may be nil, without the keys that grant may not read.
func redactImpairments(ft *api.FaultTolerance, grant *access.Grant) *api.FaultTolerance {
	if ft == nil {
		return nil
	}
	redacted := *ft
	redacted.Impaired = slices.Clone(ft.Impaired)
	for i, impairment := range redacted.Impaired {
		if !mayRead(grant, impairment.Key) {
			redacted.Impaired[i].Key = ""
		}
	}
	return &redacted
}

func (s *Server) handleSetSlowThreshold(ctx context.Context, req api.SlowLogRequest) (api.SlowLog, error) {
	if !(req.ThresholdSeconds > 0 && req.ThresholdSeconds < 1e6) { // The limit keeps the duration from overflowing
		return api.SlowLog{}, fmt.Errorf("%w: the slow-operation threshold must be a positive number of seconds",
			api.ErrBadRequest)
	}
	threshold := time.Duration(req.ThresholdSeconds * float64(time.Second))
	report, err := s.cfg.Cluster.SlowOperations(ctx, threshold)
	report.Operations = []api.SlowOperation{} // The operate permission does not allow reading all keys.
	return report, err
}
