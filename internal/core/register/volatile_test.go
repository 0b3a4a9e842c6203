package register_test

import (
	"fmt"
	"testing"

	"unkai"
	"unkai/internal/core/register"
)

func TestDroppedPromisesStillHold(t *testing.T) {
	var v register.VolatilePromises
	const keys = 100
	for i := range uint64(keys) {
		v.Promise(fmt.Append(nil, i), unkai.MakeBallot(i+1, 7))
	}
	for i := range uint64(keys) {
		if got := v.Apply(fmt.Append(nil, i), register.State{}).Promised; got < unkai.MakeBallot(i+1, 7) {
			t.Errorf("key %d is promised only to %v", i, got)
		}
	}
	if got := v.Apply([]byte("another"), register.State{}).Promised; !register.IsCeiling(got) || got.Counter() >= keys {
		t.Errorf("another key is promised to %v, want a ceiling below the newest promises", got)
	}
}
