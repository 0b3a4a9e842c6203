package eventual

import (
	"context"

	"unkai/internal/core/kv"
	"unkai/internal/peer/rpc"
)

// This file names the RPCs that call a Coordinator on another node. Records travel through package replica instead.

const (
	// PromiseMethod calls Coordinator.HandlePromise on a node.
	PromiseMethod rpc.Method[*WatermarkRequest, PromiseResponse] = "promise"
	// WatermarkMethod calls Coordinator.HandleWatermark on a node. The response is always true.
	WatermarkMethod rpc.Method[*WatermarkRequest, bool] = "watermark"
	// DeleteMethod calls Coordinator.DeleteEverywhere on a node.
	DeleteMethod rpc.Method[[][]byte, DeleteResponse] = "delete_everywhere"
)

// DeleteResponse is the result of Coordinator.DeleteEverywhere.
type DeleteResponse struct {
	Deleted int64  `json:"deleted"`
	Error   string `json:"error,omitempty"`
}

// RPCClient implements WatermarkClient with calls to other nodes.
type RPCClient struct{ RPC *rpc.Endpoint }

// RequestPromise implements WatermarkClient.
func (c RPCClient) RequestPromise(
	ctx context.Context, to kv.NodeID, req *WatermarkRequest,
) (PromiseResponse, error) {
	return PromiseMethod.Call(ctx, c.RPC, to, req)
}

// SetWatermark implements WatermarkClient.
func (c RPCClient) SetWatermark(ctx context.Context, to kv.NodeID, req *WatermarkRequest) error {
	_, err := WatermarkMethod.Call(ctx, c.RPC, to, req)
	return err
}
