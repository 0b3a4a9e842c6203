package wait

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestSleepEndsWithTimerOrContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 3*time.Second)
		defer cancel()
		start := time.Now()
		if err := Sleep(ctx, 2*time.Second); err != nil || time.Since(start) != 2*time.Second {
			t.Errorf("first sleep returned %v after %v, want nil after 2s", err, time.Since(start))
		}
		if err := Sleep(ctx, 2*time.Second); !errors.Is(err, context.DeadlineExceeded) || time.Since(start) != 3*time.Second {
			t.Errorf("second sleep returned %v after %v, want the deadline after 3s", err, time.Since(start))
		}
	})
}

func TestTicksEndWithDoneOrBreak(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		start := time.Now()
		var got []time.Duration
		for now := range Ticks(ctx.Done(), 2*time.Second) {
			got = append(got, now.Sub(start))
		}
		for now := range Ticks(nil, time.Second) {
			got = append(got, now.Sub(start))
			break
		}
		if want := []time.Duration{2 * time.Second, 4 * time.Second, 6 * time.Second}; !slices.Equal(got, want) {
			t.Errorf("ticks at %v, want %v", got, want)
		}
	})
}

func TestBackoffDoublesUpToMax(t *testing.T) {
	b := Backoff{Min: 2, Max: 9}
	got := []time.Duration{b.Next(), b.Next(), b.Next(), b.Next(), b.Next()}
	b.Reset()
	got = append(got, b.Next())
	if want := []time.Duration{2, 4, 8, 9, 9, 2}; !slices.Equal(got, want) {
		t.Errorf("delays = %v, want %v", got, want)
	}
}

func TestSignalMergesNotifications(t *testing.T) {
	s := NewSignal()
	s.Notify()
	s.Notify()
	if len(s) != 1 {
		t.Errorf("%d pending notifications, want 1", len(s))
	}
}

func TestReceiveAndWaitReportWhyTheyReturn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, done := NewSignal(), make(chan struct{})
		if Receive(done, time.Second) || !s.Wait(done, time.After(time.Second)) {
			t.Error("wrong result after a timeout")
		}
		if s.Notify(); !s.Wait(done, nil) {
			t.Error("wrong result after a notification")
		}
		if close(done); !Receive(done, time.Second) || s.Wait(done, nil) {
			t.Error("wrong result after done was closed")
		}
	})
}

func TestForEachRunsConcurrentlyUpToTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start, got := time.Now(), make([]time.Duration, 3)
		ForEachIndex(len(got), 2, func(i int) {
			time.Sleep(time.Second)
			got[i] = time.Since(start)
		})
		if want := []time.Duration{time.Second, time.Second, 2 * time.Second}; !slices.Equal(got, want) {
			t.Errorf("the calls ended after %v, want %v", got, want)
		}
		start = time.Now()
		ForEach(got, func(_ int, d time.Duration) { time.Sleep(d) })
		if took := time.Since(start); took != 2*time.Second {
			t.Errorf("ForEach took %v, want 2s", took)
		}
	})
}
