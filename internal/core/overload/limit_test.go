package overload

import "testing"

// The limits of several senders must not raise the latency of a queue that they share.
func TestSharedQueueStaysShort(t *testing.T) {
	const (
		serviceTime   Micros = 1_000
		startInterval Micros = 5_300_000
		duration      Micros = 600_000_000
		clientTimeout Micros = 1_000_000
	)
	type request struct {
		sender int
		sample Sample
	}
	for senders := 2; senders <= 6; senders++ {
		limits := make([]Limit, senders)
		for i := range limits {
			limits[i] = NewLimit(1, MaxUnits)
		}
		inFlight := make([]int64, senders)
		var queue []request
		var slowest Micros
		for now := Micros(0); now < duration; now += serviceTime {
			for i := range limits {
				for ; now >= Micros(i)*startInterval && inFlight[i] < limits[i].Units(); inFlight[i]++ {
					queue = append(queue, request{i, Sample{Start: now, Units: 1, InFlight: inFlight[i], HasWaiters: true}})
				}
			}
			done := queue[0]
			queue = queue[1:]
			done.sample.End = now + serviceTime
			inFlight[done.sender]--
			limits[done.sender].Record(done.sample)
			if now > duration/2 {
				slowest = max(slowest, done.sample.End-done.sample.Start)
			}
		}
		if slowest >= clientTimeout {
			t.Errorf("%d senders: an admitted request took %d ms", senders, slowest/1000)
		}
	}
}
