package admin

import (
	"context"

	"unkai/internal/api"
)

// These handlers serve routes below /v1/recover. newMux requires the operate permission for all of them.

func (s *Server) handleAcknowledgeLoss(ctx context.Context, _ struct{}) (api.DataLoss, error) {
	return s.cfg.Recoverer.AcknowledgeLoss(ctx)
}

func (s *Server) handleCancelRecovery(ctx context.Context, _ struct{}) (struct{}, error) {
	return struct{}{}, s.cfg.Recoverer.CancelRecovery(ctx)
}

func (s *Server) handleBackupMerged(ctx context.Context, req api.MergeProgress) (struct{}, error) {
	return struct{}{}, s.cfg.Recoverer.RecordBackupMerged(ctx, req)
}
