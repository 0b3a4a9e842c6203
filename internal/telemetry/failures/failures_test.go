package failures

import (
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

// client sends one request per interval to a Meter.
type client struct {
	Meter
	total int64
}

func (c *client) count() int64 { return c.total }

// send fails the requests for which errOf returns an error. It returns how long IsFailing took to become true, or 0.
func (c *client) send(duration, interval time.Duration, errOf func(i int) error) (detectedAfter time.Duration) {
	for i, start := 0, time.Now(); time.Since(start) < duration; i++ {
		c.total++
		if err := errOf(i); err != nil {
			c.Record(err, c.count)
		}
		if detectedAfter == 0 && c.IsFailing() {
			detectedAfter = time.Since(start)
		}
		time.Sleep(interval)
	}
	return detectedAfter
}

var errTimeout = errors.New("timeout")

func always(int) error { return errTimeout }

func never(int) error { return nil }

func TestLastingFailuresAreDetectedAndEnd(t *testing.T) {
	for interval, want := range map[time.Duration]time.Duration{
		10 * time.Millisecond: minSpan,
		2 * time.Second:       4 * time.Second,
		5 * time.Second:       10 * time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			c := new(client)
			if got := c.send(time.Minute, interval, always); got != want || !c.IsFailing() {
				t.Errorf("one request per %v: detected after %v, want %v", interval, got, want)
			}
			if c.send(max(minQuiet, 2*interval), interval, never); c.Summarize(c.count) != nil {
				t.Errorf("one request per %v: the failures have not ended", interval)
			}
		})
	}
}

func TestFailoverIsNotLasting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(client)
		if c.send(2500*time.Millisecond, time.Millisecond, always)+c.send(time.Minute, time.Millisecond, never) != 0 {
			t.Error("the errors of one request timeout count as lasting")
		}
	})
}

func TestSummaryHasShareAndMostFrequentError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &client{total: 1e6}
		c.send(10*time.Second, 10*time.Millisecond, func(i int) error {
			switch i % 10 {
			case 0:
				return errTimeout
			case 1, 2:
				return fmt.Errorf("key %q is corrupt", fmt.Sprint("secret", i))
			}
			return nil
		})
		want := Summary{Failed: 300, Total: 1000, Period: 10 * time.Second, Cause: `key "…" is corrupt`}
		if got := c.Summarize(c.count); got == nil || *got != want {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

func TestHideQuoted(t *testing.T) {
	for text, want := range map[string]string{`a "b\"c" d`: `a "…" d`, `a "cut of`: `a "…"`, `a "cut\`: `a "…"`, "plain": "plain"} {
		if got := HideQuoted(text); got != want {
			t.Errorf("%s: got %s", text, got)
		}
	}
}

func TestFailuresOfInfrequentClientAreLasting(t *testing.T) {
	for _, interval := range []time.Duration{6 * time.Second, 7 * time.Second, 10 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			c := new(client)
			c.send(2*interval, interval, always)
			for range 5 {
				c.send(time.Second, time.Second, always)
				for range interval/time.Second - 1 {
					if !c.IsFailing() {
						t.Fatalf("one failure per %v: the meter is not failing", interval)
					}
					time.Sleep(time.Second)
				}
			}
			if c.send(time.Second, time.Second, never); c.IsFailing() {
				t.Errorf("one failure per %v: a success has not ended the failures", interval)
			}
			c.send(3*interval, interval, always)
			if time.Sleep(interval); c.IsFailing() {
				t.Errorf("one failure per %v: the failures have outlasted the client", interval)
			}
		})
	}
}

func TestRareFailuresAreNotLasting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(client)
		everyTenth := func(i int) error {
			if i%10 == 0 {
				return errTimeout
			}
			return nil
		}
		if c.send(time.Hour, 2*maxPause, always)+c.send(time.Hour, time.Second, everyTenth) != 0 {
			t.Error("isolated failures count as lasting")
		}
	})
}
