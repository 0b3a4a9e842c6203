package overload

import "testing"

// A limit at its minimum sees the queueing that the other limits cause, and learns it as its base.
// The limits must not take turns at raising the latency in that way.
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
			limits[i] = NewLimit(1, 2*clientTimeout)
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
