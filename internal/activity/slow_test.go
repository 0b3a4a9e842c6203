package activity

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"unkai"
)

// The last operations are there, the newest first, and no more than there is room for.
func TestSlowOperationsAreRemembered(t *testing.T) {
	var s SlowLog
	if s.Threshold() != slowAbove || len(s.Recent()) != 0 {
		t.Errorf("%v, %v at first", s.Threshold(), s.Recent())
	}
	key := make([]byte, 0, 8)
	for i := range maxOperations + 3 {
		key = fmt.Appendf(key[:0], "%d", i) // its memory is the caller's
		r := unkai.Result{Status: unkai.InDoubt, Err: errors.New("cut off")}
		s.Record(&unkai.Op{Kind: unkai.Set, Key: key}, &r, time.Second, Timings{Queue: int64(i)})
		if !r.Noted || !AnyLogged([]unkai.Result{{}, r}) {
			t.Error("the result does not say so")
		}
	}
	all := s.Recent()
	if len(all) != maxOperations {
		t.Fatalf("%d are remembered", len(all))
	}
	for i, o := range all {
		if n := maxOperations + 2 - i; string(o.Key) != fmt.Sprint(n) || o.Queue != int64(n) || o.Kind != "set" || o.Duration != 1000 || !o.InDoubt || o.Error != "cut off" {
			t.Errorf("%d: %+v", i, o)
		}
	}
	if s.SetThreshold(time.Millisecond); s.Threshold() != time.Millisecond {
		t.Error(s.Threshold())
	}
}
