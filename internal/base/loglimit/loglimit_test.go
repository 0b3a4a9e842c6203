package loglimit

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"
)

func TestLimiterAllowsOneLinePerKeyAndInterval(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var l Limiter
		expect := func(key string, wantSuppressed int, wantOK bool) {
			t.Helper()
			if n, ok := l.Allow(key, time.Minute); n != wantSuppressed || ok != wantOK {
				t.Errorf("%s: got %d and %v, want %d and %v", key, n, ok, wantSuppressed, wantOK)
			}
		}
		expect("a", 0, true)
		expect("a", 0, false)
		time.Sleep(time.Minute - time.Nanosecond)
		expect("a", 0, false)
		expect("b", 0, true)
		time.Sleep(time.Nanosecond)
		expect("a", 2, true)
		expect("b", 0, false)
		for i := range 3 * maxKeys {
			expect(strconv.Itoa(i), 0, true)
		}
		if len(l.byKey) > maxKeys {
			t.Errorf("the limiter holds %d keys", len(l.byKey))
		}
	})
}
