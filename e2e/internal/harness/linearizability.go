package harness

import (
	"cmp"
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"unkai/internal/tools/verify"
)

var keyPrefixCount atomic.Int64

// NewKeyPrefix returns an unused key prefix, so that a history starts with absent keys.
func NewKeyPrefix() string { return fmt.Sprint("v", keyPrefixCount.Add(1), "-") }

// CheckLinearizable runs injectFaults while clients send requests to the endpoints. It fails the
// test unless the check finds the history linearizable. In a thorough run, it also fails the test if an
// operation hangs. With a duration of 0, the clients run until injectFaults returns.
func (c *Cluster) CheckLinearizable(duration time.Duration, endpoints []string, injectFaults func()) verify.Report {
	c.T.Helper()
	s := Seed(c.T)
	done := make(chan struct{})
	var r verify.Report
	var err error
	ctx, cancel := context.WithCancel(c.T.Context())
	defer cancel()
	go func() {
		defer close(done)
		r, err = verify.Run(ctx, verify.Config{
			Endpoints: endpoints, Duration: cmp.Or(duration, time.Hour), Clients: 12, Prefix: NewKeyPrefix(), Seed: s, Timeout: WaitTimeout,
		})
	}()
	checkLatency := c.startLatencyProbes(endpoints, done)
	injectFaults()
	if duration == 0 {
		cancel()
	}
	<-done
	checkLatency()
	if err != nil {
		c.T.Fatal(err)
	}
	c.T.Logf("%+v", r.Counts)
	if !r.Result.Linearizable {
		c.T.Errorf("the history is not linearizable (check timed out: %v)", r.Result.TimedOut)
	}
	return r
}
