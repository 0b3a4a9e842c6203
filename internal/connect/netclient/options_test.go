package netclient

import (
	"errors"
	"testing"

	"unkai/internal/core/kv"
)

func TestDoRejectsUnsupportedOptions(t *testing.T) {
	c := newClient(Config{}) // Has no address, because nothing may be sent
	defer c.cancel(nil)
	key := []byte("k")
	b := kv.Batch{Ops: []kv.Op{
		{Kind: kv.Delete, Key: key, DropValue: true},
		{Kind: kv.Delete, Key: key, Invalidate: true},
		{Kind: kv.Set, Key: key, NewCAS: 1},
		{Kind: kv.Get, Key: key, Vivify: true},
		{Kind: kv.Get, Key: key, Recache: 1},
	}}
	c.Do(t.Context(), &b)
	for i, op := range b.Ops {
		if res := b.Results[i]; res.Status != kv.Failed || !errors.Is(res.Err, errUnsupportedOption) {
			t.Errorf("%+v: got %+v, want an unsupported option error", op, res)
		}
	}
}
