package admin

import (
	"context"
	"fmt"

	"unkai/internal/api"
)

// These handlers serve /v1/plan, /v1/jobs and /v1/job. newMux checks the permissions, and Config.Operator does the
// work.

type jobActionRequest struct {
	api.JobAction
	Throttle *int64 `json:"throttle"` // Hides JobAction's field, to tell 0 from an omitted value
}

func (s *Server) handleControlJob(ctx context.Context, req jobActionRequest) (api.JobList, error) {
	switch {
	case req.Action == "throttle" && req.Throttle == nil:
		return api.JobList{}, fmt.Errorf("%w: a throttle in bytes per second is required; 0 removes the limit",
			api.ErrBadRequest)
	case req.Action == "auto-replace" && req.AutoReplaceSeconds == nil:
		return api.JobList{}, fmt.Errorf("%w: a delay in seconds is required; 0 disables automatic replacement",
			api.ErrBadRequest)
	}
	if req.Throttle != nil {
		req.JobAction.Throttle = *req.Throttle
	}
	return s.cfg.Operator.ControlJob(ctx, req.JobAction)
}
