package bucketrpc_test

import (
	"errors"
	"testing"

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
		const retiredKind = bucketrpc.MsgPurge - 1 // Releases before 0.8.0 request their change journals with it
		if k == retiredKind && handlers[k] == 0 {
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
