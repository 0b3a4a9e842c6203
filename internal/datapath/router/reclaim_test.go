package router

import (
	"slices"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/store"
)

func TestRetryKeepsOrderPerKey(t *testing.T) {
	var b kv.Batch
	var want []int
	for i, c := range []struct {
		kind              kv.Kind
		key               string
		rejected, retried bool
	}{
		{kv.Get, "a", false, false},
		{kv.Set, "a", true, true},
		{kv.Set, "b", true, false}, // The retry would undo the delete
		{kv.Get, "b", false, false},
		{kv.Delete, "b", false, false},
		{kv.Get, "a", false, true},
		{kv.Get, "c", false, false},
		{kv.Append, "a", true, true},
		{kv.Set, "b", true, true},
		{kv.Set, "c", true, false},
		{kv.Get, "c", false, false},
		{kv.Get, "c", false, false},
	} {
		*b.Add() = kv.Op{Kind: c.kind, Key: []byte(c.key)}
		b.Results = append(b.Results, kv.Result{Status: kv.OK})
		if c.rejected {
			b.Results[i] = kv.Result{Status: kv.Failed, Err: store.ErrFull}
		}
		if c.retried {
			want = append(want, i)
		}
	}
	*b.Add() = kv.Op{Kind: kv.Append, Key: []byte("d")}
	b.Results = append(b.Results, kv.Result{Status: kv.InDoubt, Err: store.ErrFull}) // It may have been applied
	if got := appendRetryable(nil, &b, 0); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
