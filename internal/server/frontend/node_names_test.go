package frontend

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"unkai/internal/core/kv"
)

func TestFailuresNameNodesByAddress(t *testing.T) {
	s := newServer(Config{NodeAddress: func(id kv.NodeID) string { return map[kv.NodeID]string{1: "db1:11011"}[id] }})
	res := kv.Result{Err: fmt.Errorf("this node has no quorum: node %v: node %v: %w", kv.NodeID(1), kv.NodeID(2), io.EOF)}
	s.RecordFailure(new(CommandCounts), nil, &res)
	if res.Err.Error() != "this node has no quorum: node db1:11011: node 0000000000000002: EOF" || !errors.Is(res.Err, io.EOF) {
		t.Errorf("got %v", res.Err)
	}
}
