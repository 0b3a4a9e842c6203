package main

import (
	"testing"
	"time"
)

func TestCountDoubleGrants(t *testing.T) {
	held := func(lock string, from, until int64) grant {
		return grant{lock, time.Unix(from, 0), time.Unix(until, 0)}
	}
	grants := []grant{
		held("a", 4, 5), // Double
		held("a", 1, 9),
		held("a", 2, 3), // Double
		held("a", 7, 0), // Expired before the client saw it
		held("a", 9, 10),
		held("b", 2, 3),
	}
	if got := countDoubleGrants(grants); got != 2 {
		t.Errorf("got %d, want 2", got)
	}
}

func TestCountLostIncrements(t *testing.T) {
	for _, test := range []struct {
		replies []int64
		final   int64
		want    int
	}{
		{[]int64{1, 2, 4}, 5, 0},
		{[]int64{1, 2, 3, 2, 3, 4}, 4, 2},
		{[]int64{1, 2, 3}, 1, 2},
	} {
		if got := countLostIncrements(test.replies, test.final); got != test.want {
			t.Errorf("%+v: got %d", test, got)
		}
	}
}
