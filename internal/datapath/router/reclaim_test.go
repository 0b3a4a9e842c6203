package router

import (
	"slices"
	"testing"

	"unkai"
	"unkai/internal/store"
)

func TestRetryKeepsOrderPerKey(t *testing.T) {
	var b unkai.Batch
	var want []int
	for i, c := range []struct {
		kind              unkai.Kind
		key               string
		rejected, retried bool
	}{
		{unkai.Get, "a", false, false},
		{unkai.Set, "a", true, true},
		{unkai.Set, "b", true, false}, // The retry would undo the delete
		{unkai.Get, "b", false, false},
		{unkai.Delete, "b", false, false},
		{unkai.Get, "a", false, true},
		{unkai.Get, "c", false, false},
		{unkai.Append, "a", true, true},
		{unkai.Set, "b", true, true},
		{unkai.Set, "c", true, false},
		{unkai.Get, "c", false, false},
		{unkai.Get, "c", false, false},
	} {
		*b.Add() = unkai.Op{Kind: c.kind, Key: []byte(c.key)}
		b.Results = append(b.Results, unkai.Result{Status: unkai.OK})
		if c.rejected {
			b.Results[i] = unkai.Result{Status: unkai.Failed, Err: store.ErrFull}
		}
		if c.retried {
			want = append(want, i)
		}
	}
	*b.Add() = unkai.Op{Kind: unkai.Append, Key: []byte("d")}
	b.Results = append(b.Results, unkai.Result{Status: unkai.InDoubt, Err: store.ErrFull}) // It may have been applied
	if got := appendRetryable(nil, &b, 0); !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}
