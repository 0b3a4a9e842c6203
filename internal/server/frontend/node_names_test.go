package frontend

import (
	"errors"
	"fmt"
	"io"
	"testing"

	"unkai"
)

func TestFailuresNameNodesByAddress(t *testing.T) {
	s := New(Config{NodeAddress: func(id unkai.NodeID) string { return map[unkai.NodeID]string{1: "db1:11011"}[id] }})
	res := unkai.Result{Err: fmt.Errorf("this node has no quorum: node %v: node %v: %w", unkai.NodeID(1), unkai.NodeID(2), io.EOF)}
	s.RecordFailure(new(CommandCounts), nil, &res)
	if res.Err.Error() != "this node has no quorum: node db1:11011: node 0000000000000002: EOF" || !errors.Is(res.Err, io.EOF) {
		t.Errorf("got %v", res.Err)
	}
}
