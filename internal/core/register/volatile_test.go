package register_test

import (
	"fmt"
	"testing"

	"unkai/internal/core/kv"
	"unkai/internal/core/register"
)

func TestDroppedPromisesStillHold(t *testing.T) {
	var v register.VolatilePromises
	const keys = 100
	for i := range uint64(keys) {
		v.Promise(fmt.Append(nil, i), kv.MakeBallot(i+1, 7))
	}
	for i := range uint64(keys) {
		if got := v.Apply(fmt.Append(nil, i), register.State{}).Promised; got < kv.MakeBallot(i+1, 7) {
			t.Errorf("key %d is promised only to %v", i, got)
		}
	}
	if got := v.Apply([]byte("another"), register.State{}).Promised; !register.IsCeiling(got) || got.Counter() >= keys {
		t.Errorf("another key is promised to %v, want a ceiling below the newest promises", got)
	}
}

func TestCeilingHasNoSeat(t *testing.T) {
	for promised, want := range map[kv.Ballot]bool{
		0: false, register.Ceiling(7): true, kv.MakeBallot(7, 1): false,
	} {
		if got := register.IsCeiling(promised); got != want {
			t.Errorf("IsCeiling(%v) = %t", promised, got)
		}
	}
}

// A promise in memory holds until a prepare or an accept stores one beside a value.
func TestVolatilePromiseAppliesWithoutStoredOne(t *testing.T) {
	key, low, promise := []byte("k"), kv.MakeBallot(1, 1), kv.MakeBallot(1<<20, 2)
	var v register.VolatilePromises
	v.Promise(key, promise)
	for stored, want := range map[register.State]kv.Ballot{
		{}:                                    promise,
		{Promised: low}:                       promise,
		{Promised: promise.Heir()}:            promise.Heir(),
		{Promised: low, Accepted: low}:        promise, // Copied by repair
		{Promised: low.Heir(), Accepted: low}: low.Heir(),
	} {
		if got := v.Apply(key, stored).Promised; got != want {
			t.Errorf("%v: promised %v, want %v", stored, got, want)
		}
	}
}

func TestKeyKeepsItsLastPromiseUntilStoredOneCoversIt(t *testing.T) {
	key, last := []byte("k"), kv.MakeBallot(5, 2)
	for stored, want := range map[kv.Ballot]kv.Ballot{last - 1: last, last: 0, last + 1: 0} {
		var v register.VolatilePromises
		v.Promise(key, kv.MakeBallot(3, 1))
		v.Promise(key, last)
		v.Forget(key, stored)
		if got := v.Apply(key, register.State{}).Promised; got != want {
			t.Errorf("after %v is stored: promised %v, want %v", stored, got, want)
		}
	}
}
