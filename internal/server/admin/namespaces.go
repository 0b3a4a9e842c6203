package admin

import (
	"context"
	"fmt"
	"slices"

	"unkai/internal/api"
	"unkai/internal/core/access"
)

// These handlers serve /v1/namespaces. newMux requires the operate permission for a change.

// handleNamespaces lists the namespaces. A client without the monitor or backup permission sees
// only those whose keys it may read.
func (s *Server) handleNamespaces(ctx context.Context) (api.NamespaceList, error) {
	grant := grantOf(ctx)
	list, err := s.cfg.Operator.Namespaces(ctx)
	if grant != nil && !grant.HasAny(monitorOrBackup) {
		list.Namespaces = slices.DeleteFunc(list.Namespaces, func(ns api.Namespace) bool {
			return !grant.AllowsKey(access.Read, []byte(ns.Prefix))
		})
	}
	if grant != nil && !grant.Has(access.Backup) {
		list.Flushes = nil // A flushed prefix can be a whole key.
	}
	return list, err
}

type namespaceRequest struct {
	api.NamespaceRequest
	Prefix *string `json:"prefix"` // Hides NamespaceRequest's field, to tell "" from an omitted value
}

func (s *Server) handleSetNamespace(ctx context.Context, req namespaceRequest) (api.NamespaceList, error) {
	if req.Prefix == nil {
		return api.NamespaceList{}, fmt.Errorf(
			`%w: a prefix is required; "" selects all keys that have no other namespace`, api.ErrBadRequest)
	}
	req.NamespaceRequest.Prefix = *req.Prefix
	return s.cfg.Operator.SetNamespace(ctx, req.NamespaceRequest)
}
