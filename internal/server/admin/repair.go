package admin

import (
	"context"
	"net/url"

	"unkai/internal/api"
)

// These handlers serve /v1/repair, which starts an anti-entropy repair on all nodes and reports its
// progress. newMux checks the permissions, and Config.Operator does the work.

func (s *Server) handleRepairProgress(ctx context.Context, query url.Values) (api.RepairReport, error) {
	return s.cfg.Operator.RepairProgress(ctx, query.Get("id"))
}
