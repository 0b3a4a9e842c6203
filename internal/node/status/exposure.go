package status

import (
	"context"
	"slices"

	"unkai/internal/api"
	"unkai/internal/health/finding"
	"unkai/internal/peer/rpc"
)

// ListOpenProcesses returns the finding [finding.NetworkOpen] of each node and gateway that has it.
//
// COMPAT(0.8.0): only an upgrade from that release needs it.
func (s *Reporter) ListOpenProcesses(ctx context.Context) []api.Finding {
	ids := s.Members.Topology().NodeIDs()
	reports := processMethod.CallAll(ctx, s.RPC, ids, s.Members.IsReachable, callTimeout, rpc.Empty{})
	all := slices.Concat(s.listSharedFindings(), s.collectFindings(ids, reports), s.listGatewayFindings())
	return slices.DeleteFunc(all, func(f api.Finding) bool { return f.Code != finding.NetworkOpen.Code })
}
