package status

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"unkai"
	"unkai/internal/api"
	"unkai/internal/peer"
	"unkai/internal/peer/rpc"
)

// restartMethod requests a node's own view of whether a restart is safe. Nodes before release 0.7.0
// reject it. A restart is safe if any one node can stop without making keys unavailable, and can then return.
const restartMethod rpc.Method[rpc.Empty, restartView] = "restart_safe"

// restartView is what one node knows when it serves restartMethod.
type restartView struct {
	Epoch  unkai.Epoch `json:"epoch"`
	IsSafe bool        `json:"safe"`
}

func (s *Reporter) handleRestart(unkai.NodeID, rpc.Empty) (restartView, error) {
	if s.notReadyReason() != "" {
		return restartView{}, nil
	}
	s.Members.RefreshOwnStatus() // The store may have become full since the last heartbeat
	top := s.Members.Topology()
	return restartView{Epoch: top.Epoch, IsSafe: s.faultTolerance(top).RestartSafe}, nil
}

// ConfirmRestart clears ft.RestartSafe unless every node that ft counts on confirms it now. A node
// knows its own faults at once, but the others learn of them only from its next heartbeat.
func (s *Reporter) ConfirmRestart(ctx context.Context, ft *api.FaultTolerance) {
	if !ft.RestartSafe {
		return
	}
	top := s.Members.Topology()
	down := slices.Concat(ft.Unreachable, ft.HandoffPending)
	up := slices.DeleteFunc(top.NodeIDs(), func(id unkai.NodeID) bool { return slices.Contains(down, id.String()) })
	objections := peer.FanOut(ctx, up, callTimeout, func(ctx context.Context, id unkai.NodeID) string {
		view, err := restartMethod.Call(ctx, s.RPC, id, rpc.Empty{})
		switch {
		case isUnknownMethod(err): // The node runs 0.6.0 or earlier, and has responded
			return ""
		case err != nil:
			return fmt.Sprintf("node %v does not respond", id)
		case !view.IsSafe:
			return fmt.Sprintf("node %v reports a problem; run 'unkai status' at that node", id)
		case view.Epoch < top.Epoch:
			return fmt.Sprintf("node %v does not have the current topology yet", id)
		}
		return ""
	})
	for _, objection := range objections {
		if objection != "" {
			ft.RestartSafe = false
			ft.RestartUnconfirmed = objection
			return
		}
	}
}

// isUnknownMethod reports whether a node has rejected a call because its release lacks the method.
func isUnknownMethod(err error) bool {
	rejection, ok := errors.AsType[*peer.RemoteError](err)
	if !ok {
		return false
	}
	text := rejection.Error()
	isFromFirstReleases := strings.HasSuffix(text, "not understood") // Up to 24ab650
	return isFromFirstReleases || strings.HasSuffix(text, "unknown request")
}
