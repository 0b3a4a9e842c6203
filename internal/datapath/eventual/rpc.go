package eventual

import (
	"context"

	"unkai"
	"unkai/internal/peer/rpc"
)

// This file names the RPCs that call a Coordinator on another node. watermark.go explains promises and
// watermarks. Records travel through package replica instead.
//
// A watermark is a counter below which all replicas have merged all writes to a bucket, so that they can purge its
// older tombstones. Every node first promises to introduce no more writes below it.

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
func (c RPCClient) RequestPromise(ctx context.Context, to unkai.NodeID, req *WatermarkRequest) (PromiseResponse, error) {
	return PromiseMethod.Call(ctx, c.RPC, to, req)
}

// SetWatermark implements WatermarkClient.
func (c RPCClient) SetWatermark(ctx context.Context, to unkai.NodeID, req *WatermarkRequest) error {
	_, err := WatermarkMethod.Call(ctx, c.RPC, to, req)
	return err
}
