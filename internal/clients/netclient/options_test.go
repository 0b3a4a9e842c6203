package netclient

import (
	"errors"
	"testing"

	"unkai"
)

func TestDoRejectsUnsupportedOptions(t *testing.T) {
	c := newClient(Config{}) // Has no address, because nothing may be sent
	defer c.cancel(nil)
	key := []byte("k")
	b := unkai.Batch{Ops: []unkai.Op{
		{Kind: unkai.Delete, Key: key, DropValue: true},
		{Kind: unkai.Delete, Key: key, Invalidate: true},
		{Kind: unkai.Set, Key: key, NewCAS: 1},
		{Kind: unkai.Get, Key: key, Vivify: true},
		{Kind: unkai.Get, Key: key, Recache: 1},
	}}
	c.Do(t.Context(), &b)
	for i, op := range b.Ops {
		if res := b.Results[i]; res.Status != unkai.Failed || !errors.Is(res.Err, errUnsupportedOption) {
			t.Errorf("%+v: got %+v, want an unsupported option error", op, res)
		}
	}
}
