package repair_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"unkai/internal/core/kv"
	"unkai/internal/core/merkle"
	"unkai/internal/replication/bucketrpc"
)

// A verified bucket may purge its tombstones. A replica that gives no usable root must therefore prevent that.
func TestBucketWithoutUsableRootIsNotVerified(t *testing.T) {
	setStatus := func(s bucketrpc.Status) func([]byte) []byte {
		return func(root []byte) []byte { return append([]byte{byte(s)}, root[1:]...) }
	}
	setDepth := func(depth byte) func([]byte) []byte {
		return func(root []byte) []byte { return append([]byte{root[0], depth}, root[2:]...) }
	}
	for name, distort := range map[string]func(root []byte) []byte{
		"intact":      func(root []byte) []byte { return root },
		"other epoch": setStatus(bucketrpc.StatusFenced),
		"no tree":     setStatus(bucketrpc.StatusUnknown),
		"deepest":     setDepth(merkle.MaxDepth),
		"too deep":    setDepth(merkle.MaxDepth + 1),
		"too shallow": setDepth(merkle.MinDepth - 1),
		"no response": func([]byte) []byte { return nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, 3, 16)
			c.RebuildTrees(t)
			leader := c.leader(0)
			send, faulty := leader.Send, c.Topology.Load().Route(0).Members[2]
			leader.Send = func(ctx context.Context, to kv.NodeID, request []byte) ([]byte, error) {
				response, err := send(ctx, to, request)
				if to == faulty && request[0] == byte(bucketrpc.MsgRoots) {
					response = distort(response) // The first root is that of bucket 0
				}
				return response, err
			}
			leader.ComparePairDigest = func(context.Context, kv.NodeID, uint64) (bool, error) { return false, nil }
			leader.Pass(t.Context())
			isUsable := name == "intact" || name == "deepest"
			if isVerified := leader.Verified(0) == time.Now().UnixMilli(); isVerified != isUsable {
				t.Errorf("%s: verified is %t", name, isVerified)
			}
		})
	}
}
