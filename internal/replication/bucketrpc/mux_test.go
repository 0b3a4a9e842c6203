package bucketrpc_test

import (
	"bytes"
	"errors"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/topology"
	"unkai/internal/core/wire"
	"unkai/internal/replication/bucketrpc"
	"unkai/internal/test/nodetest"
)

func TestEveryKindHasOneHandler(t *testing.T) {
	c := nodetest.New(t, 1, 16)
	handlers := map[bucketrpc.Kind]int{}
	for _, register := range []func(bucketrpc.Mux){
		c.Nodes[0].RegisterHandlers,
		c.Nodes[0].Lister.RegisterHandlers,
		c.Migrators[0].RegisterHandlers,
	} {
		mux := bucketrpc.Mux{}
		register(mux)
		for k := range mux {
			handlers[k]++
		}
	}
	for k := bucketrpc.MsgRoots; k <= bucketrpc.MsgPurge; k++ {
		isUnused := k == bucketrpc.MsgQuery-1 || k == bucketrpc.MsgQuery+1
		if isUnused && handlers[k] == 0 {
			continue
		}
		if handlers[k] != 1 {
			t.Errorf("kind %d has %d handlers, want 1", k, handlers[k])
		}
	}
	for _, request := range [][]byte{nil, bucketrpc.NewRequest(bucketrpc.MsgPurge+1, 0, 1)} {
		if _, err := c.Dispatch(1, request); !errors.Is(err, wire.ErrMalformed) {
			t.Errorf("request %x: got %v, want %v", request, err, wire.ErrMalformed)
		}
	}
}

func TestFenceAdmitsOnlyServedBucketAndEpoch(t *testing.T) {
	top := topology.New(42, 16, 1, 1, 1, topology.Node{ID: 1, Weight: 1})
	c := &bucketrpc.Client{Topology: func() *topology.Topology { return &top }}
	serves := func(_ kv.Bucket, epoch kv.Epoch) bool { return epoch == 3 }
	echo := func(_ *wire.Reader, b kv.Bucket, _ kv.Epoch) ([]byte, error) { return []byte{byte(b)}, nil }
	mux := bucketrpc.Mux{bucketrpc.MsgDigests: c.Fence(serves, echo)}
	valid := bucketrpc.NewRequest(bucketrpc.MsgDigests, 15, 3)
	for name, tc := range map[string]struct {
		request, want []byte
		wantErr       error
	}{
		"valid": {valid, []byte{15}, nil},
		"other epoch": {
			bucketrpc.NewRequest(bucketrpc.MsgDigests, 15, 4), []byte{byte(bucketrpc.StatusFenced)}, nil,
		},
		"no such bucket": {bucketrpc.NewRequest(bucketrpc.MsgDigests, 16, 3), nil, wire.ErrMalformed},
		"truncated":      {valid[:len(valid)-1], nil, wire.ErrMalformed},
	} {
		if got, err := mux.Dispatch(tc.request); !bytes.Equal(got, tc.want) || !errors.Is(err, tc.wantErr) {
			t.Errorf("%s: got %x, %v", name, got, err)
		}
	}
}
