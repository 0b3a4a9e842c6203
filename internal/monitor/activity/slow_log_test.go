package activity

import (
	"errors"
	"fmt"
	"testing"
	"time"

	"unkai"
)

func TestSlowLogKeepsNewestOperations(t *testing.T) {
	var s SlowLog
	if s.Threshold() != defaultSlowThreshold || len(s.Recent()) != 0 {
		t.Errorf("new log has threshold %v and entries %v", s.Threshold(), s.Recent())
	}
	key := make([]byte, 0, 8)
	for i := range MaxSlowOps + 3 {
		key = fmt.Appendf(key[:0], "%d", i) // Record must copy the key
		r := unkai.Result{Status: unkai.InDoubt, Err: errors.New("cut off")}
		s.Record(&unkai.Op{Kind: unkai.Set, Key: key}, &r, time.Second, Timings{Queue: int64(i)})
		if !r.Noted || !AnyLogged([]unkai.Result{{}, r}) {
			t.Error("the result is not marked as logged")
		}
	}
	all := s.Recent()
	if len(all) != MaxSlowOps {
		t.Fatalf("got %d entries, want MaxSlowOps", len(all))
	}
	for i, o := range all {
		if n := MaxSlowOps + 2 - i; string(o.Key) != fmt.Sprint(n) || o.Queue != int64(n) || o.Kind != "set" || o.Duration != 1000 || !o.InDoubt || o.Error != "cut off" {
			t.Errorf("%d: %+v", i, o)
		}
	}
	if s.SetThreshold(time.Millisecond); s.Threshold() != time.Millisecond {
		t.Error(s.Threshold())
	}
}
